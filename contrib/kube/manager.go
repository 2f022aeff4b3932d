package kube

import (
	"reflect"

	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// Manager wraps mgr so that every controller added through the result uses
// [NewQueue], overriding the controller's own NewQueue option. A controller
// keeps its queue if it was not created by controller-runtime, or if its request
// type is not [reconcile.Request].
//
// Manager panics if mgr is nil.
func Manager(mgr manager.Manager) manager.Manager {
	if mgr == nil {
		panic("typedqueue: nil manager")
	}
	return queueReplacingManager{Manager: mgr}
}

type queueReplacingManager struct {
	manager.Manager
}

func (m queueReplacingManager) Add(r manager.Runnable) error {
	if c, ok := r.(controller.Controller); ok {
		replaceQueue(c)
	}
	return m.Manager.Add(r)
}

// replaceQueue sets c's NewQueue field, if it has one. The field is exported
// but belongs to an internal type, so only reflection can reach it.
func replaceQueue(c controller.Controller) {
	v := reflect.Indirect(reflect.ValueOf(c))
	if v.Kind() != reflect.Struct {
		return
	}

	field := v.FieldByName("NewQueue")
	newQueue := reflect.ValueOf(NewQueue[reconcile.Request])
	if field.CanSet() && field.Type() == newQueue.Type() {
		field.Set(newQueue)
	}
}
