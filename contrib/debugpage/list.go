package debugpage

import "slices"

// A list is a filtered and truncated sequence.
type list[E any] struct {
	Total    int `json:"total"`
	Matching int `json:"matching"`
	Unlisted int `json:"unlisted,omitempty"`
	Items    []E `json:"items"` // never nil, which would be encoded as null

	Query query `json:"-"` // for the template's links
}

// newList returns a list of the first elements of matching, up to limit.
func newList[E any](q query, matching []E, limit int) list[E] {
	return list[E]{
		Total:    len(matching),
		Matching: len(matching),
		Items:    append([]E{}, matching[:min(len(matching), limit)]...),
		Query:    q,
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

// An itemState says where in its queue an item is.
type itemState string

const (
	stateReady      itemState = "ready"
	stateProcessing itemState = "processing"
	stateWaiting    itemState = "waiting" // scheduled or delayed
	stateIdle       itemState = "idle"    // has failed, and no attempt will follow
)

// An item describes an item of a work queue or a key of a FIFO.
type item struct {
	// Set by listItems, only for the items that are shown.
	Queue    string `json:"queue"`
	Key      string `json:"key"`
	KeyBytes int    `json:"keyBytes,omitempty"`
	Error    string `json:"error,omitempty"`

	// Set by the source.
	State    itemState `json:"state"`
	Position int       `json:"position,omitempty"`
	Age      duration  `json:"forSeconds,omitempty"`
	Stuck    bool      `json:"stuck,omitempty"`
	DueIn    duration  `json:"inSeconds,omitempty"`
	Failures int       `json:"failures,omitempty"`
	value    any
	err      error
}

// listItems returns up to limit of the items that match q.Key.
func listItems(q query, queueName string, items lazyItems, limit int) list[item] {
	l := list[item]{
		Total:    items.len + items.unlisted,
		Unlisted: items.unlisted,
		Items:    []item{},
		Query:    q,
	}

	// Without a filter, there is no need to look beyond the limit.
	if q.Key == "" {
		l.Matching = l.Total
		for i := range min(items.len, limit) {
			l.Items = append(l.Items, items.at(i).formatted(queueName))
		}
		return l
	}

	for i := range items.len {
		it := items.at(i)
		if !matches(formatValue(it.value), q.Key) {
			continue
		}
		l.Matching++
		if len(l.Items) < limit {
			l.Items = append(l.Items, it.formatted(queueName))
		}
	}
	return l
}

// formatted returns the item with its text fields set.
func (it item) formatted(queueName string) item {
	it.Queue = queueName

	key := formatValue(it.value)
	it.Key = truncate(key)
	if len(it.Key) < len(key) {
		it.KeyBytes = len(key)
	}

	if it.err != nil {
		it.Error = firstLine(formatValue(it.err))
	}
	return it
}
