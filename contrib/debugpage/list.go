package debugpage

import "slices"

// A list is a filtered and truncated sequence.
type list[E any] struct {
	Total    int `json:"total"`              // all elements, including the unlisted ones
	Matching int `json:"matching"`           // what len(Items) would be without a limit
	Unlisted int `json:"unlisted,omitempty"` // counted by a queue, but not identified
	Items    []E `json:"items"`              // never nil, which would be encoded as null
}

// newList returns a list of the first elements of matching, up to limit.
func newList[E any](matching []E, limit int) list[E] {
	return list[E]{
		Total:    len(matching),
		Matching: len(matching),
		Items:    append([]E{}, matching[:min(len(matching), limit)]...),
	}
}

// merge adds the elements of other to l, sorts them, and keeps up to limit.
func (l *list[E]) merge(other list[E], limit int, compare func(a, b E) int) {
	l.Total += other.Total
	l.Matching += other.Matching
	l.Unlisted += other.Unlisted

	l.Items = append(l.Items, other.Items...)
	slices.SortStableFunc(l.Items, compare)
	l.Items = l.Items[:min(len(l.Items), limit)]
}

// An itemReport describes one item in a report.
type itemReport struct {
	Queue    string    `json:"queue"`
	Key      string    `json:"key"`
	KeyBytes int       `json:"keyBytes,omitempty"`
	Error    string    `json:"error,omitempty"`
	State    itemState `json:"state"`
	Position int       `json:"position,omitempty"`
	Age      duration  `json:"ageSeconds,omitempty"`
	Stuck    bool      `json:"stuck,omitempty"`
	DueIn    duration  `json:"dueInSeconds,omitempty"`
	Failures int       `json:"failures,omitempty"`
}

// newItemReport formats an item of the named queue.
func newItemReport(queueName string, it item) itemReport {
	key := formatValue(it.value)
	ir := itemReport{
		Queue:    queueName,
		Key:      truncate(key),
		State:    it.state,
		Position: it.position,
		Age:      duration(it.age),
		Stuck:    it.stuck,
		DueIn:    duration(it.dueIn),
		Failures: it.failures,
	}
	if len(ir.Key) < len(key) {
		ir.KeyBytes = len(key)
	}
	if it.err != nil {
		ir.Error = firstLine(formatValue(it.err))
	}
	return ir
}

// listItems returns up to limit of the items that match filter.
func listItems(queueName string, items lazyItems, filter string, limit int) list[itemReport] {
	l := list[itemReport]{
		Total:    items.len + items.unlisted,
		Unlisted: items.unlisted,
		Items:    []itemReport{},
	}

	// Without a filter, there is no need to look beyond the limit.
	if filter == "" {
		l.Matching = items.len
		for i := range min(items.len, limit) {
			l.Items = append(l.Items, newItemReport(queueName, items.at(i)))
		}
		return l
	}

	for i := range items.len {
		it := items.at(i)
		if !matches(formatValue(it.value), filter) {
			continue
		}
		l.Matching++
		if len(l.Items) < limit {
			l.Items = append(l.Items, newItemReport(queueName, it))
		}
	}
	return l
}
