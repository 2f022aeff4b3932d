// Package etcd lets several replicas of a controller share their keys through etcd. Each key
// belongs to one replica at a time. When a replica joins, leaves or dies, the others take over
// the keys that have to move.
//
//   - [Controller] does all of this. It needs a function that reconciles one key.
//   - [Task] is what that function gets: a key, its object, and a way to write to etcd that
//     fails once the key may belong to another replica.
//   - [Source] lists and watches a prefix of etcd for a typedqueue.Informer.
package etcd
