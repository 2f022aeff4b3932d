package bench

import "strconv"

const podsPerNode = 100

// A pod is the object that the FIFOs and stores hold. Its key is precomputed,
// so that the benchmarks compare containers and not key functions.
type pod struct {
	key  string
	node string
}

// makePods returns a pod for each of makeItems(n), with podsPerNode consecutive
// pods on each node. The nodes are numbered from firstNode.
func makePods(n, firstNode int) []*pod {
	pods := make([]*pod, n)
	for i, key := range makeItems(n) {
		pods[i] = &pod{key: key, node: "node-" + strconv.Itoa(firstNode+i/podsPerNode)}
	}
	return pods
}

func podKey(p *pod) string { return p.key }

func clientGoPodKey(obj any) (string, error) { return obj.(*pod).key, nil }
