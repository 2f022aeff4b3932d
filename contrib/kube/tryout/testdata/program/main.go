// Program prints the type of a client-go work queue.
package main

import (
	"fmt"

	"k8s.io/client-go/util/workqueue"
)

func main() {
	fmt.Printf("%T", workqueue.NewTypedDelayingQueue[string]())
}
