package ctrlqueue

import (
	"reflect"

	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// WrapManager returns a manager that makes the controllers added to it use
// [New], overriding their own NewQueue option.
//
// It silently skips a controller whose request type is not [reconcile.Request], so
// set NewQueue for those. It also skips a custom implementation of
// [controller.Controller], and logs that. WrapManager panics if mgr is nil.
func WrapManager(mgr manager.Manager) manager.Manager {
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
		if replaced := replaceQueue(c); !replaced {
			m.GetLogger().Info("ctrlqueue: cannot replace the controller's queue",
				"type", reflect.TypeOf(c).String())
		}
	}
	return m.Manager.Add(r)
}

// replaceQueue sets c's NewQueue field and reports whether it succeeded. The
// field is exported but belongs to an internal type, so only reflection can
// reach it.
func replaceQueue(c controller.Controller) bool {
	v := reflect.Indirect(reflect.ValueOf(c))
	if v.Kind() != reflect.Struct {
		return false
	}

	field := v.FieldByName("NewQueue")
	newQueue := reflect.ValueOf(New[reconcile.Request])
	if !field.CanSet() || field.Type() != newQueue.Type() {
		return false
	}
	field.Set(newQueue)
	return true
}
