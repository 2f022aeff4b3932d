package browser

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/gif"
	"image/png"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/chromedp/chromedp"
)

func TestPlayStepsThroughScenario(t *testing.T) {
	tab := openPlay(t)
	tab.press("/scenario/1", "changes during a copy")
	tab.exec(`document.querySelector("main").scrollIntoView()`)

	frames := [][]byte{run(tab, chromedp.CaptureScreenshot())}
	for _, caption := range []string{
		"becomes ready", "Worker 1 gets", "marked dirty", "already dirty",
		"Worker 1 is done", "Worker 2 gets", "Worker 2 is done",
	} {
		tab.press("/step", caption)
		frames = append(frames, run(tab, chromedp.CaptureScreenshot()))
	}
	if *update {
		must(t, os.WriteFile("../../examples/play/play.gif", animate(t, frames), 0o666))
	}
}

// openPlay builds and starts examples/play, opens its page, and pauses it so
// that the test controls every step.
func openPlay(t *testing.T) *tab {
	t.Helper()
	tab := newTab(t, 720, 565)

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
	run(tab, chromedp.Navigate(url))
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

// animate combines PNG images into an animated GIF.
func animate(t *testing.T, pngs [][]byte) []byte {
	t.Helper()
	const frameDelay = 300 // hundredths of a second

	var animation gif.GIF
	for _, data := range pngs {
		img, err := png.Decode(bytes.NewReader(data))
		must(t, err)

		frame := image.NewPaletted(img.Bounds(), commonColors(img))
		draw.Draw(frame, frame.Bounds(), img, image.Point{}, draw.Src)
		animation.Image = append(animation.Image, frame)
		animation.Delay = append(animation.Delay, frameDelay)
	}

	var buf bytes.Buffer
	must(t, gif.EncodeAll(&buf, &animation))
	return buf.Bytes()
}

// commonColors returns a GIF palette of the most frequent colors in img.
func commonColors(img image.Image) color.Palette {
	const paletteSize = 256

	counts := make(map[color.Color]int)
	for y := range img.Bounds().Dy() {
		for x := range img.Bounds().Dx() {
			counts[img.At(x, y)]++
		}
	}
	colors := slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int {
		return cmp.Compare(counts[b], counts[a])
	})
	return colors[:min(len(colors), paletteSize)]
}
