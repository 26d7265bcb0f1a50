// @partly-typed
// uPlot in our colours: sized by its box, redrawn when the theme changes.

import uPlot from "./vendor/uPlot.js";
import { timeLabels } from "./time-axis.js";

const HEIGHT = 190;

const BYTE_STEPS = [0, 1, 2, 3, 4]
  .flatMap((power) => [1, 2, 5, 10, 20, 50, 100, 200, 500].map((each) => (each * 1024 ** power) / (power ? 100 : 1)))
  .sort((a, b) => a - b);
const TICK = 8;
const LABEL_HALF = 20;

export const cssColour = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
export const plainColour = (reference) => cssColour(reference.slice(4, -1));

// series: [{label, colour}]; data: uPlot's columns; colours are references such as var(--n1).
// gutter: {width} of the widest value axis, which plots above each other share; limits: [{limit, colour}], dashed.
// paint(plot): draws in place of lines. overlay(plot): draws over them.
// format(value, digits, most): a label. Without it there is no value axis. ticks(width): [[time_s, label]].
export class Plot {
  /** @param {any} [options] */
  constructor(box, series, options = {}) {
    this.box = box;
    this.options = { height: HEIGHT, limits: [], gutter: { width: 0 }, ...options, series };
    this.data = [[], ...series.map(() => [])];
    this.plot = null;
    this.range = null;
    this.observer = new ResizeObserver(() => this.resize());
    this.observer.observe(box);
    this.redraw = () => this.make();
    document.addEventListener("themechange", this.redraw);
    this.make();
  }

  make() {
    this.plot?.destroy();
    const { series, height, format, onSelect, bands, sync, isBytes, paint, overlay, ticks } = this.options;
    const axis = {
      stroke: cssColour("--soft"),
      grid: { stroke: cssColour("--line"), width: 1 },
      ticks: { show: false },
    };
    this.plot = new uPlot(
      {
        width: Math.max(this.box.clientWidth, 100),
        height,
        padding: [format ? 8 : 0, 14, 0, 0],
        cursor: {
          drag: { x: Boolean(onSelect), y: false, setScale: false },
          points: paint ? { show: false } : { size: 6 },
          y: false,
          ...(sync && { sync: { key: sync, filters: { pub: isMove, sub: isMove } } }),
        },
        select: { show: Boolean(onSelect) },
        legend: { show: false },
        scales: {
          x: { time: true, range: (_, low, high) => this.range ?? [low, high] },
          y: { range: (_, low, high) => padded(low, high, this.options) },
        },
        axes: [
          {
            ...axis,
            size: 40,
            space: 70,
            // A label at the very end would be cut off.
            values: (plot, values, axis, space, step) =>
              timeLabels(values, step).map((label, place) => (isAtEnd(plot, values[place]) ? "" : label)),
            ...(ticks && {
              grid: { show: false },
              splits: () => ticks(this.box.clientWidth).map(([time]) => time),
              values: () => ticks(this.box.clientWidth).map(([, label]) => label),
            }),
          },
          {
            ...axis,
            ...(!format && { grid: { show: false } }),
            size: (plot, values, axis, cycle) => this.axisSize(plot, values, axis, cycle),
            ...(isBytes && { incrs: BYTE_STEPS }),
            values: (_, values, axis, space, step) => {
              const most = Math.max(...values.map((value) => Math.abs(value ?? 0)));
              return values.map((value) =>
                value === null || !format ? "" : format(value, digitsFor(most, step), most),
              );
            },
          },
        ],
        series: [
          {},
          ...series.map((each) => ({
            label: each.label,
            stroke: plainColour(each.colour),
            width: each.width ?? 1.8,
            fill: each.fill ? `${plainColour(each.colour)}22` : undefined,
            points: { show: each.points, ...(each.marksLonePoints && { filter: lonePoints }) },
            dash: each.isDashed ? [4 * devicePixelRatio, 3 * devicePixelRatio] : undefined,
            spanGaps: each.spanGaps ?? false,
            ...(paint && { paths: () => null }),
            ...(each.isStepped && { paths: uPlot.paths.stepped({ align: 1 }) }),
          })),
        ],
        bands: (bands ?? []).map((band) => ({ series: band.series, fill: `${plainColour(band.colour)}33` })),
        hooks: {
          setSelect: onSelect
            ? [
                (plot) => {
                  if (plot.select.width < 6) return;
                  onSelect(
                    plot.posToVal(plot.select.left, "x"),
                    plot.posToVal(plot.select.left + plot.select.width, "x"),
                  );
                  plot.setSelect({ left: 0, width: 0, top: 0, height: 0 }, false);
                },
              ]
            : [],
          draw: [
            (plot) => this.drawLimits(plot),
            (plot) => this.paint(plot, paint),
            (plot) => this.paint(plot, overlay),
          ],
        },
      },
      this.data,
      this.box,
    );
  }

  // As wide as the longest label.
  axisSize(plot, values, place, cycle) {
    const axis = plot.axes[place];
    if (cycle > 1) return axis._size;
    plot.ctx.font = axis.font[0];
    const widths = (values ?? []).map((each) => plot.ctx.measureText(each).width / devicePixelRatio);
    this.options.gutter.width = Math.max(
      this.options.gutter.width,
      Math.ceil(Math.max(...widths, 0)) + axis.gap + TICK,
    );
    return this.options.gutter.width;
  }

  drawLimits({ ctx, bbox, valToPos }) {
    for (const { limit, colour } of this.options.limits) {
      const y = valToPos(limit, "y", true);
      if (!(y >= bbox.top && y <= bbox.top + bbox.height)) continue;
      ctx.save();
      ctx.strokeStyle = plainColour(colour);
      ctx.lineWidth = 1.5 * devicePixelRatio;
      ctx.setLineDash([6 * devicePixelRatio, 5 * devicePixelRatio]);
      ctx.beginPath();
      ctx.moveTo(bbox.left, y);
      ctx.lineTo(bbox.left + bbox.width, y);
      ctx.stroke();
      ctx.restore();
    }
  }

  paint(plot, painter) {
    if (!painter) return;
    const { ctx, bbox } = plot;
    ctx.save();
    ctx.beginPath();
    ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
    ctx.clip();
    painter(plot);
    ctx.restore();
  }

  /** @param {(number | null | undefined)[][]} data @param {number[] | null} range */
  set(data, range = null) {
    this.data = data;
    this.range = range;
    this.plot.setData(data);
  }

  resize() {
    if (this.box.clientWidth > 0) this.plot.setSize({ width: this.box.clientWidth, height: this.options.height });
  }

  destroy() {
    this.observer.disconnect();
    document.removeEventListener("themechange", this.redraw);
    this.plot.destroy();
  }
}

// A point between two gaps has no line, and may be the peak of a short burst. null: those that `show` says.
function lonePoints({ data }, place, showsAll) {
  const own = [...data[place].entries()].filter(([, value]) => value !== undefined);
  const has = (at) => typeof own[at]?.[1] === "number";
  const lone = own.filter((_, at) => has(at) && !has(at - 1) && !has(at + 1));
  return showsAll || !lone.length ? null : lone.map(([index]) => index);
}

// So many that neighbouring labels differ.
function digitsFor(most, step) {
  return Math.min(Math.max(Math.floor(Math.log10(most / step)) + 3, 4), 15) || 4;
}

function isAtEnd({ scales: { x }, width }, time) {
  return ((x.max - time) / (x.max - x.min)) * width < LABEL_HALF;
}

const isMove = (type) => type === "mousemove" || type === "mouseleave";

function padded(low, high, { fromZero, limits }) {
  if (low === null || high === null || !Number.isFinite(low)) return [0, 1];
  if (fromZero) return [Math.min(low, 0) * 1.08, high > 0 || low < 0 ? Math.max(high, 0) * 1.08 : 1];
  // A limit is in sight where that does not flatten the curve.
  const near = limits.map((each) => each.limit).filter((each) => each > 2 * low - high && each < 2 * high - low);
  [low, high] = [Math.min(low, ...near), Math.max(high, ...near)];
  const room = (high - low || Math.abs(high) || 1) * 0.06;
  return [low - room, high + room];
}
