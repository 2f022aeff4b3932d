// Package browser tests package page in a browser. It is a module of its own, so that page does not
// depend on chromedp.
package browser
