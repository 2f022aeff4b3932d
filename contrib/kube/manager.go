package kube

import (
	"reflect"

	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// Manager returns mgr, but gives each controller that is added to it from now on a queue made by [NewQueue],
// even if its options have another NewQueue. Controllers that controller-runtime has not made, or whose
// requests are not reconcile.Requests, keep their queues.
func Manager(mgr manager.Manager) manager.Manager { return managerWithQueues{mgr} }

type managerWithQueues struct{ manager.Manager }

func (m managerWithQueues) Add(r manager.Runnable) error {
	c := reflect.Indirect(reflect.ValueOf(r))
	if _, ok := r.(controller.Controller); ok && c.Kind() == reflect.Struct {
		newQueue := reflect.ValueOf(NewQueue[reconcile.Request])
		field := c.FieldByName("NewQueue") // it is exported, although the type of c is internal
		if field.CanSet() && field.Type() == newQueue.Type() {
			field.Set(newQueue)
		}
	}
	return m.Manager.Add(r)
}
