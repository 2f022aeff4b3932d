// Command shipping is the example in README.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"example.com/typedqueue/contrib/etcd"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	client, err := clientv3.New(etcd.ClientConfig("127.0.0.1:2379"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	prefixes := etcd.Prefixes{Source: "/orders/", Effects: "/shipped/", Members: "/shippers/"}
	text := func(value []byte) (string, error) { return string(value), nil }
	c := etcd.NewController(client, prefixes, text)
	log.Print(c.Run(ctx, 8, ship)) // until there is a signal
}

// ship brings the effect of one order up to date. After an error it is called again.
func ship(ctx context.Context, task *etcd.Task[string]) error {
	if !task.Exists() { // it was deleted
		_, err := task.Commit(ctx, clientv3.OpDelete(task.EffectKey()))
		return err
	}
	shipped := fmt.Sprintf("%s, order of revision %d", task.Object.Value, task.Object.Revision)
	if string(task.Effect.Value) == shipped {
		return nil
	}
	_, err := task.Commit(ctx, clientv3.OpPut(task.EffectKey(), shipped))
	return err
}
