// Package layers holds only tests. They check that imports run one way, as "Who may import whom" in
// docs/architecture.md describes.
package layers
