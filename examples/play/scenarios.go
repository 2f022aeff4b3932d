package main

// A scenario is a script that demonstrates one guarantee of the queue.
type scenario struct {
	Name  string
	intro string
	steps []operation
}

var scenarios = []scenario{
	{
		Name:  "Deduplication",
		intro: "A file that changes three times needs to be copied only once.",
		steps: []operation{add("a"), add("b"), add("a"), add("a"), get(1), get(2), done(1), done(2)},
	},
	{
		Name:  "Late change",
		intro: "A file that changes during a copy must be copied again, but never by two workers at once.",
		steps: []operation{add("a"), get(1), add("a"), add("a"), done(1), get(2), done(2)},
	},
	{
		Name:  "Backoff",
		intro: "If the disk is full, retrying immediately will not help.",
		steps: []operation{add("a"), get(1), fail(1), add("a"), get(1), fail(1), get(1), done(1)},
	},
	{
		Name:  "Shutdown",
		intro: "A program that is stopping should finish the work in flight and report what remains.",
		steps: []operation{add("a"), add("b"), get(1), stop, done(1), drain, add("c")},
	},
}
