package browser

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// openPlay builds and starts examples/play, opens its page, and pauses it so
// that the test controls every step.
func openPlay(t *testing.T) *tab {
	t.Helper()
	tab := newTab(t)

	binary := filepath.Join(t.TempDir(), "play")
	build := exec.Command("go", "build", "-buildvcs=false", "-o", binary, "./play")
	build.Dir = "../../examples"
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building play: %v\n%s", err, out)
	}

	cmd := exec.CommandContext(t.Context(), binary)
	cmd.Stderr = t.Output()
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() }) // the end of the test has killed it

	var url string
	if _, err := fmt.Fscanf(stdout, "Open %s", &url); err != nil {
		t.Fatalf("reading play's URL: %v", err)
	}
	tab.navigate(url)
	tab.click("#pause")
	tab.waitForText("#pause", "Play")
	return tab
}

// press clicks the button that posts to path and waits for the given caption.
func (tab *tab) press(path, caption string) {
	tab.t.Helper()
	tab.click(fmt.Sprintf("[formaction=%q]", path))
	tab.waitForText("#caption", caption)
}

func TestPlayWorksWithKeyboard(t *testing.T) {
	tab := openPlay(t)

	run(tab, chromedp.KeyEvent(kb.Tab+kb.Tab+kb.Enter))
	tab.waitForText("#caption", "changes during a copy")
	checkValue(tab, "document.activeElement.innerText", "Late change")

	for _, caption := range []string{"becomes ready", "Worker 1 gets", "marked dirty"} {
		tab.sendKeys(`[formaction="/step"]`, " ")
		tab.waitForText("#caption", caption)
	}
	tab.waitForText("#dirty", "a")
	tab.waitForText("#worker1", "dirty")
	tab.waitForText("#history", "Worker 1 gets")

	// The caption links to the method responsible, scrolled into view.
	tab.navigate(eval[string](tab, `document.querySelector("#caption a").href`))
	tab.waitForText("#method", "func (q *Queue[T])")
	tab.waitFor(`document.getElementById("method").getBoundingClientRect().top < innerHeight / 2`)
}

func TestPlayIsLegibleAtEveryWidth(t *testing.T) {
	tab := openPlay(t)
	tab.setColorScheme("light")

	// Put an item in every row.
	tab.press("/add", "Item a is added")
	tab.press("/step", "Worker 1 gets")
	tab.press("/add", "marked dirty")
	tab.click("[value=b]")
	tab.press("/add", "Item b is added")
	tab.click("[value=c]")
	tab.press("/add-after", "Item c")

	tab.auditAppearance()
}
