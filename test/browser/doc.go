// Package browser tests the debug page and the play example in headless Chromium
// or Google Chrome.
//
// To regenerate the images in the documentation, run:
//
//	go test -run Screenshots -update
package browser
