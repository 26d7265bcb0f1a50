// Small pictures of strokes, in the colour of the text around them.

import { html } from "./ui/preact.js";

/** @type {(x: number, y: number, radius: number) => string} */
const circle = (x, y, radius) =>
  `M${x - radius} ${y}a${radius} ${radius} 0 1 0 ${2 * radius} 0a${radius} ${radius} 0 1 0 ${-2 * radius} 0`;

const PATHS = {
  home: "M3 11l9-8 9 8M5 10v10h5v-6h4v6h5V10",
  chart: "M4 4v16h16M8 15l4-5 3 3 5-7",
  alarms: "M6 16v-5a6 6 0 0 1 12 0v5l2 2H4zM10 21h4",
  connect: "M9 3v4M15 3v4M6 7h12v4a6 6 0 0 1-12 0zM12 17v4",
  settings: `M4 7h9M17 7h3M4 17h3M11 17h9${circle(15, 7, 2)}${circle(9, 17, 2)}`,
  more: `${circle(5, 12, 1)}${circle(12, 12, 1)}${circle(19, 12, 1)}`,
  edit: "M4 20l1-5L16 4l4 4L9 19zM14 6l4 4",
  temperature: "M10 14V5a2 2 0 0 1 4 0v9a4 4 0 1 1-4 0zM12 10v7",
  water: "M12 3c4 5 6 8 6 11a6 6 0 0 1-12 0c0-3 2-6 6-11z",
  power: "M13 2L5 14h6l-1 8 9-12h-6z",
  door: "M4 21h16M7 21V3h10v18M14 12v1",
  window: "M5 3h14v18H5zM12 3v18M5 11h14",
  motion: `${circle(13, 4, 1.5)}M7 12l2-4h4l2 4 3 1M12 8l-1 6 4 3v4M11 14l-3 7`,
  light: "M9 17c0-3-3-4-3-8a6 6 0 0 1 12 0c0 4-3 5-3 8zM10 21h4",
  flame: "M12 3c1 5 6 6 6 12a6 6 0 0 1-12 0c0-2 1-4 3-5 0 2 1 2 1 2 2-2 2-5 2-9z",
  air: "M3 9h11a3 3 0 1 0-3-3M3 13h16a3 3 0 1 1-3 3M3 17h7",
  battery: "M3 8h16v9H3zM21 11v3M7 11v3M11 11v3",
  computer: "M4 4h16v7H4zM4 13h16v7H4zM8 7.5h1M8 16.5h1",
  gauge: "M5 19a9 9 0 1 1 14 0zM12 14l4-5",
};

/** @param {{ name: keyof typeof PATHS }} props */
export const Icon = ({ name }) =>
  html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
