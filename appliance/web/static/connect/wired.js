// The sensors that each node found on its own pins, and the line of config.txt for each kind.

import { described } from "../format.js";
import { useLive } from "../live.js";
import { chartLink, keyOf } from "../series.js";
import { FormContext, Select, sentence, useForm } from "../ui/forms.js";
import { breakable, Card, Copyable } from "../ui/parts.js";
import { html } from "../ui/preact.js";

/** @import { ObservedStatus, WiredSensorStatus } from "#api" */

/** @type {Record<string, string>} */
const UNITS = { temperature: "°C", humidity: "%", pressure: "hPa", illuminance: "lx", co2: "ppm" };
const I2C_PINS = "Connect VCC to 3.3 V (pin 1), SDA to pin 3, SCL to pin 5, and GND to pin 6.";

/** @param {string} overlay @param {string} [other] the other address that such a chip can have */
const onI2c = (overlay, other) => ({
  wiring: I2C_PINS,
  lines: `dtparam=i2c_arm=on\ndtoverlay=i2c-sensor,${overlay}`,
  hint: other && `If it is not found, add “,addr=${other}” to the last line.`,
});
/** @type {Record<string, ReturnType<typeof onI2c>>} */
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
  SCD41: onI2c("scd4x"),
};

export function WiredGuide() {
  const live = useLive();
  const form = useForm({ chip: Object.keys(CHIPS)[0] });
  const { wiring, lines, hint } = CHIPS[form.values.chip];
  const nodes = live.names().map((name) => {
    const status = live.isSilent(name) ? undefined : live.statusOf(name);
    return html`<${NodeRows} key=${name} name=${name} status=${status} />`;
  });
  return html`<${Card} title="1. Wire it to a Pi">
      <div class="form">
        <${FormContext} value=${form}><${Select} name="chip" label="Sensor" choices=${Object.keys(CHIPS)} /><//>
        <p>Switch the Pi off. ${wiring}</p>
        <${Copyable} label="Add to /boot/firmware/config.txt, and reboot" text=${lines} hint=${hint} />
      </div>
    <//>
    <${Card} title="2. See it arrive">
      <p>Each node finds its sensors and stores their readings automatically.</p>
      <ul class="arrivals">${nodes}</ul>
    <//>`;
}

/** @param {{ name: string, status?: ObservedStatus }} props */
function NodeRows({ name, status }) {
  if (status?.wired_sensors.length)
    return status.wired_sensors.map((wired) => html`<${WiredRow} key=${wired.sensor} wired=${wired} node=${name} />`);
  const why = status?.wired_every_seconds ? "has found no sensor" : "does not look for sensors: wired.every is 0";
  return html`<li class="arrival hint">${name} ${status ? why : "is unreachable"}.</li>`;
}

/** @param {{ wired: WiredSensorStatus, node: string }} props */
function WiredRow({ wired: { sensor, chip, values, problem, skipped }, node }) {
  const links = Object.entries(values).map(
    ([metric, number]) =>
      html`<li key=${metric}>
        <a href=${chartLink(keyOf({ sensor, metric }))}>${metric}</a>
        <strong>${described(number, { unit: UNITS[metric], class: metric })}</strong>
      </li>`,
  );
  const [look, verdict] = problem ? ["bad", "No reading"] : links.length ? ["good", "Found"] : ["", "Reading"];
  const details = [
    problem && sentence(problem),
    skipped?.length && `Channels that are not stored: ${skipped.join(", ")}`,
  ];
  return html`<li class="arrival">
    <div class="arrival-head"><strong>${chip} on ${node}</strong><span class="pill ${look}">${verdict}</span></div>
    <p>${details.filter(Boolean).join(" ") || null}</p>
    <ul class="arrived-series">${links}</ul>
    <p class="hint">${breakable(sensor)}</p>
  </li>`;
}
