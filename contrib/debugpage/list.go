package debugpage

import "slices"

// A list is a filtered and truncated sequence.
type list[E any] struct {
	Total      int  `json:"total"`                // all elements, including the unlisted ones
	Matching   int  `json:"matching"`             // what len(Items) would be without a limit
	Unlisted   int  `json:"unlisted,omitempty"`   // counted by a queue, but not identified
	LowerBound bool `json:"lowerBound,omitempty"` // there may be more than Total
	Items      []E  `json:"items"`                // never nil, which would be encoded as null

	Params requestParams `json:"-"` // for the links in the list
}

// newList returns a list of the first elements of matching, up to limit.
func newList[E any](matching []E, params requestParams, limit int) list[E] {
	return list[E]{
		Total:    len(matching),
		Matching: len(matching),
		Items:    append([]E{}, matching[:min(len(matching), limit)]...),
		Params:   params,
	}
}

// merge adds the elements of other to l, sorts them, and keeps up to limit.
func (l *list[E]) merge(other list[E], limit int, compare func(a, b E) int) {
	l.Total += other.Total
	l.Matching += other.Matching
	l.Unlisted += other.Unlisted
	l.LowerBound = l.LowerBound || other.LowerBound

	l.Items = append(l.Items, other.Items...)
	slices.SortStableFunc(l.Items, compare)
	l.Items = l.Items[:min(len(l.Items), limit)]
}

// listItems returns up to limit of the items that match params.KeyFilter.
func listItems(queueName string, items lazyItems, params requestParams, limit int) list[item] {
	l := list[item]{
		Total:      items.len + items.unlisted,
		Unlisted:   items.unlisted,
		LowerBound: items.lowerBound,
		Items:      []item{},
		Params:     params,
	}

	// Without a filter, there is no need to look beyond the limit.
	if params.KeyFilter == "" {
		l.Matching = items.len
		for i := range min(items.len, limit) {
			l.Items = append(l.Items, items.at(i).formatted(queueName))
		}
		return l
	}

	for i := range items.len {
		it := items.at(i)
		if !matches(formatValue(it.value), params.KeyFilter) {
			continue
		}
		l.Matching++
		if len(l.Items) < limit {
			l.Items = append(l.Items, it.formatted(queueName))
		}
	}
	return l
}
