package debugpage

// An itemState says where in its queue an item is.
type itemState string

const (
	stateReady      itemState = "ready"
	stateProcessing itemState = "processing"
	stateWaiting    itemState = "waiting" // scheduled or delayed
	stateFailed     itemState = "failed"  // has failed, and no retry is pending
)

// An item is an item of a work queue, or a key of a FIFO. Fields that do not
// apply are zero.
type item struct {
	value any
	err   error // from the latest attempt

	// These fields are set by formatted, only for the items that are shown.
	Queue    string `json:"queue"`
	Key      string `json:"key"`
	KeyBytes int    `json:"keyBytes,omitempty"` // the full length of a truncated Key
	Error    string `json:"error,omitempty"`

	State    itemState `json:"state"`
	Position int       `json:"position,omitempty"`   // among the ready items, from 1
	Age      duration  `json:"ageSeconds,omitempty"` // of the attempt in flight
	Stuck    bool      `json:"stuck,omitempty"`
	DueIn    duration  `json:"dueInSeconds,omitempty"`
	Failures int       `json:"failures,omitempty"`
}

// formatted returns a copy of the item with its text fields set.
func (it item) formatted(queueName string) item {
	key := formatValue(it.value)
	it.Queue = queueName
	it.Key = truncate(key)
	if len(it.Key) < len(key) {
		it.KeyBytes = len(key)
	}
	if it.err != nil {
		it.Error = firstLine(formatValue(it.err))
	}
	return it
}
