// @partly-typed
// Fingers on a chart. One finger reads values, or drags the time axis. Two fingers zoom and pan.
// A finger that moves up or down is left to the browser, which scrolls the page.

const DECIDED_PX = 8;
const SPREAD_PX_MIN = 20;

export class Touch {
  // area(target): the rectangle of the plot that holds an element. onPoint(x, target): a finger reads values.
  // onMove(low, high) and onMoved(low, high): the range that the fingers ask for, where the old one is 0 to 1.
  constructor(box, handlers) {
    this.handlers = handlers;
    // "none", "undecided", "reading", "moving" or "scrolling".
    this.phase = "none";
    this.range = null;
    this.waiting = null;
    this.area = null;
    this.target = null;
    this.first = [];
    box.addEventListener("touchstart", (event) => this.onStart(event), { passive: false });
    box.addEventListener("touchmove", (event) => this.onMove(event), { passive: false });
    box.addEventListener("touchend", (event) => this.onEnd(event));
    box.addEventListener("touchcancel", (event) => this.onEnd(event));
  }

  // Resolves when the fingers are lifted, unless they have chosen another range. A plot that is replaced under a finger
  // would never report its end.
  lifted() {
    return this.phase === "none" ? null : new Promise((resolve) => (this.waiting = resolve));
  }

  onStart(event) {
    const area = this.handlers.area(event.target);
    if (!area || event.touches.length > 2 || this.range) return;
    if (event.touches.length === 2 && !event.cancelable) return;
    this.area = area;
    this.target = event.target;
    this.first = [...event.touches].map(({ clientX, clientY }) => ({ clientX, clientY }));
    this.phase = event.touches.length === 2 ? "moving" : "undecided";
    if (this.phase === "moving") event.preventDefault();
  }

  onMove(event) {
    const [finger] = event.touches;
    if (this.phase === "undecided") this.decide(finger);
    if (this.phase !== "reading" && this.phase !== "moving") return;
    if (event.cancelable) event.preventDefault();
    if (this.phase === "reading") return this.handlers.onPoint(finger.clientX, this.target);
    if (event.touches.length !== this.first.length) return;
    this.range = rangeAfter(this.first, [...event.touches], this.area);
    this.handlers.onMove(...this.range);
  }

  decide({ clientX, clientY }) {
    const [first] = this.first;
    const [across, down] = [Math.abs(clientX - first.clientX), Math.abs(clientY - first.clientY)];
    if (Math.max(across, down) < DECIDED_PX) return;
    if (down > across) this.phase = "scrolling";
    else this.phase = first.clientY > this.area.bottom ? "moving" : "reading";
  }

  onEnd(event) {
    if ([...event.touches].some(({ target }) => event.currentTarget.contains(target))) return;
    const { phase, range, waiting } = this;
    Object.assign(this, { phase: "none", range: null, waiting: null });
    if (!range) waiting?.();
    if (range) this.handlers.onMoved(...range);
    else if (phase === "undecided" && event.type === "touchend") {
      // Else the browser plays the tap again as a mouse.
      if (event.cancelable) event.preventDefault();
      this.handlers.onPoint(this.first[0].clientX, this.target);
    }
  }
}

// Returns the range in which the time that lay between the fingers still lies between them.
function rangeAfter(before, after, { left, width }) {
  const middle = (fingers) => ((fingers[0].clientX + fingers.at(-1).clientX) / 2 - left) / width;
  const spread = ([one, other = one]) =>
    Math.max(Math.hypot(one.clientX - other.clientX, one.clientY - other.clientY), SPREAD_PX_MIN);
  const span = spread(before) / spread(after);
  const low = middle(before) - middle(after) * span;
  return [low, low + span];
}
