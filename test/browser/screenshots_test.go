package browser

import (
	"bytes"
	"cmp"
	"flag"
	"image"
	"image/color"
	"image/draw"
	"image/gif"
	"image/png"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/chromedp/chromedp"
)

var update = flag.Bool("update", false, "regenerate the images in the documentation")

// saveImage writes an image if -update is set, and otherwise checks that the
// file exists. Fonts vary too much between machines to compare the contents.
// The path is relative to the root of the repository.
func saveImage(t *testing.T, path string, encode func() []byte) {
	t.Helper()
	path = filepath.Join("../..", path)
	if *update {
		must(t, os.WriteFile(path, encode(), 0o666))
	}

	const maxBytes = 250_000
	info, err := os.Stat(path)
	must(t, err)
	if info.Size() > maxBytes {
		t.Errorf("%s has %d bytes, want at most %d", path, info.Size(), maxBytes)
	}
}

// screenshot returns the viewport as a PNG.
func (tab *tab) screenshot() []byte {
	tab.t.Helper()
	return run(tab, chromedp.CaptureScreenshot())
}

func TestDebugPageScreenshots(t *testing.T) {
	tab := newTab(t)
	url := serve(t, recordShop(t, ""))

	tab.setColorScheme("light")
	tab.resize(1150, 1010)
	tab.navigate(url)
	saveImage(t, "contrib/debugpage/overview.png", tab.screenshot)
}

func TestPlayScreenshots(t *testing.T) {
	tab := openPlay(t)
	tab.resize(720, 565)
	captions := []string{
		"becomes ready", "Worker 1 gets", "marked dirty", "already dirty",
		"Worker 1 is done", "Worker 2 gets", "Worker 2 is done",
	}

	for _, scheme := range []string{"light", "dark"} {
		tab.setColorScheme(scheme)
		tab.press("/scenario/1", "changes during a copy")
		tab.exec(`document.querySelector("main").scrollIntoView()`)

		frames := [][]byte{tab.screenshot()}
		for _, caption := range captions {
			tab.press("/step", caption)
			frames = append(frames, tab.screenshot())
		}
		saveImage(t, "examples/play/play-"+scheme+".gif", func() []byte { return animate(t, frames) })
	}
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
