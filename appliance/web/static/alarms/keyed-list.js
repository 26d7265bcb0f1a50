// @ts-nocheck
// A list whose items keep their elements from one refresh to the next, so that focus and presses are not lost.

import { h } from "../dom.js";

export class KeyedList {
  // make: returns a new item, which is { element, show(value, context) }.
  constructor(attributes, keyOf, make) {
    Object.assign(this, { keyOf, make, items: new Map(), element: h("ul", attributes) });
  }

  show(values, context) {
    const before = this.items;
    this.items = new Map(values.map(this.keyOf).map((key) => [key, before.get(key) ?? this.make()]));
    for (const [key, item] of before) if (!this.items.has(key)) item.element.remove();
    [...this.items.values()].forEach(({ element }, place) => {
      const there = this.element.children[place] ?? null;
      if (there !== element) this.element.insertBefore(element, there);
    });
    for (const value of values) this.items.get(this.keyOf(value)).show(value, context);
  }
}
