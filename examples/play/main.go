// Play shows a work queue in the browser, one operation at a time.
//
// Start reading at operations.go, which calls the queue and explains each
// result. player.go decides what happens next, and server.go serves the page.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
)

func main() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("Open http://%s in your browser. Press Ctrl-C to stop.\n", listener.Addr())

	p := newPlayer()
	go p.run(context.Background())
	log.Fatal(http.Serve(listener, newHandler(p)))
}
