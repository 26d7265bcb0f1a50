// @ts-nocheck
// The sensors that each node found on its own pins, and the line of config.txt for each kind.

import { breakable, h } from "../dom.js";
import { described } from "../format.js";
import { copyable, select } from "../forms.js";
import { card, sentence, showing } from "./parts.js";

const UNITS = { temperature: "°C", humidity: "%", pressure: "hPa", illuminance: "lx" };
const I2C_PINS = "Connect VCC to 3.3 V (pin 1), SDA to pin 3, SCL to pin 5, and GND to pin 6.";

const onI2c = (overlay, other) => ({
  wiring: I2C_PINS,
  lines: `dtparam=i2c_arm=on\ndtoverlay=i2c-sensor,${overlay}`,
  hint: other && `If it is not found, add “,addr=${other}” to the last line.`,
});
const CHIPS = {
  DS18B20: {
    wiring:
      "Connect red to 3.3 V (pin 1), black to GND (pin 6), and the data wire to GPIO 4 (pin 7). Put 4.7 kΩ between red and data.",
    lines: "dtoverlay=w1-gpio",
    hint: "Several probes share the same three pins.",
  },
  BME280: onI2c("bme280", "0x77"),
  BME680: onI2c("bme680", "0x77"),
  BH1750: onI2c("bh1750", "0x5c"),
  SHT3x: onI2c("sht3x", "0x45"),
  SHT4x: onI2c("sht4x"),
  AHT10: onI2c("aht10"),
};

function sensorRow({ sensor, chip, values, problem }, node) {
  const links = Object.entries(values).map(([metric, number]) =>
    h(
      "li",
      {},
      h("a", { href: `#/chart?${new URLSearchParams({ s: `${sensor}\n${metric}` })}` }, metric),
      h("strong", {}, described(number, { unit: UNITS[metric], class: metric })),
    ),
  );
  const [look, verdict] = problem ? ["bad", "No reading"] : links.length ? ["good", "Found"] : ["", "Reading"];
  return h(
    "li",
    { class: "arrival" },
    h(
      "div",
      { class: "arrival-head" },
      h("strong", {}, `${chip} on ${node}`),
      h("span", { class: `pill ${look}` }, verdict),
    ),
    problem ? h("p", { class: "arrival-detail" }, sentence(problem)) : null,
    h("ul", { class: "arrived-series" }, links),
    h("p", { class: "hint" }, breakable(sensor)),
  );
}

function nodeRows({ name, isSilent, isOff, sensors }) {
  if (sensors.length && !isSilent) return sensors.map((sensor) => sensorRow(sensor, name));
  const why = isSilent
    ? "is not heard"
    : isOff
      ? "does not look for sensors: wired.every is 0, or its version is too old"
      : "has found no sensor";
  return h("li", { class: "arrival hint" }, `${name} ${why}.`);
}

export function wiredGuide(root, live) {
  const steps = h("div", { class: "form" });
  const showSteps = showing(steps, (name) => [
    h("p", {}, `Switch the Pi off. ${CHIPS[name].wiring}`),
    copyable("Add to /boot/firmware/config.txt, and reboot", CHIPS[name].lines, { hint: CHIPS[name].hint }),
  ]);
  const chip = select("Sensor", Object.keys(CHIPS), { onChange: showSteps });
  showSteps(chip.value);
  const found = h("ul", { class: "arrivals" });
  const showFound = showing(found, (nodes) => nodes.flatMap(nodeRows));
  function refresh() {
    const nodes = live.names().map((name) => {
      const status = live.nodes.get(name)?.status;
      const sensors = (status?.wired_sensors ?? []).map(({ sensor, chip, values, problem }) => ({
        sensor,
        chip,
        values,
        problem,
      }));
      return { name, isSilent: !status || live.isSilent(name), isOff: !status?.wired_every_seconds, sensors };
    });
    showFound(nodes);
  }
  root.append(
    card("1. Wire it to a Pi", h("div", { class: "form" }, chip.element, steps)),
    card("2. See it arrive", h("p", {}, "Each node finds its sensors and stores their readings by itself."), found),
  );
  refresh();
  live.addEventListener("status", refresh);
  return () => live.removeEventListener("status", refresh);
}
