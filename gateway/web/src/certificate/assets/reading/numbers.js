// Reads and writes numbers and times.

import { demand, hex } from "../wire.js";

/** @import { Bytes, Reader } from "../wire.js" */

const SECONDS_PER_DAY = 86_400n;
/** No decimal type of a database has more digits after the point. */
const SCALE_MAX = 76;
/** The first day of the year 0 and the last of the year 9999, counted from 1970. */
const [DAY_MIN, DAY_MAX] = [-719_528n, 2_932_896n];

/**
 * A variable-length integer of up to 64 bits.
 * @param {Reader} data
 */
export function readVarint(data) {
  for (let value = 0n, shift = 0n; ; shift += 7n) {
    const byte = data.u8();
    demand(shift < 63n || byte <= 1, "a number is too large");
    value |= BigInt(byte & 0x7f) << shift;
    if (byte < 0x80) return value;
  }
}

/**
 * The same in the zigzag encoding, which keeps small negative numbers short.
 * @param {Reader} data
 */
export function readLong(data) {
  const value = readVarint(data);
  return (value >> 1n) ^ -(value & 1n);
}

/**
 * Such a number that may not be negative. One that loses digits here is beyond every length and index.
 * @param {Reader} data
 */
export function readSize(data) {
  const value = readLong(data);
  demand(value >= 0n, "a size is negative");
  return Number(value);
}

/**
 * A number in two's complement, most significant byte first. Null without bytes, or beyond 128 bits.
 * @param {Bytes} bytes
 */
export function signedInteger(bytes) {
  if (bytes.length === 0) return null;
  let value = BigInt.asIntN(8, BigInt(bytes[0]));
  for (const byte of bytes.subarray(1)) {
    value = value * 256n + BigInt(byte);
    if (BigInt.asIntN(128, value) !== value) return null;
  }
  return value;
}

/**
 * An unscaled number with exactly `scale` digits after the point.
 * @param {Bytes} unscaled
 * @param {number} scale
 */
export function decimalText(unscaled, scale) {
  const value = signedInteger(unscaled);
  if (value === null || scale > SCALE_MAX) return null;
  const digits = String(value < 0n ? -value : value).padStart(scale + 1, "0");
  const point = digits.length - scale;
  return `${value < 0n ? "-" : ""}${digits.slice(0, point)}${scale > 0 ? "." : ""}${digits.slice(point)}`;
}

/**
 * The fewest digits that identify a floating-point number in its own precision.
 * @param {Bytes} bytes Four or eight, least significant first.
 */
export function floatText(bytes) {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (bytes.length === 8) return doubleText(view.getFloat64(0, true));
  const value = view.getFloat32(0, true);
  if (!Number.isFinite(value)) return String(value);
  for (let places = 0; ; places++) {
    const [digits, exponent] = Math.abs(value).toExponential(places).replace(".", "").split("e");
    // At a power of two the gap to the next float is wider above than below, so the next digits may fit where the nearest do not.
    const candidates = [0, 1].map((step) => Math.sign(value) * Number(`${Number(digits) + step}e${Number(exponent) - places}`));
    const fitting = candidates.find((candidate) => Math.fround(candidate) === value);
    if (fitting !== undefined) return String(fitting);
  }
}

/**
 * If two candidates for the last digit are equally near, `String` takes the even one, and Rust the higher, as `toExponential` does.
 * @param {number} value
 */
function doubleText(value) {
  const places = value.toExponential().replace(/^-?\d\.?|e.*/g, "").length;
  const rounded = value.toExponential(places);
  const lastDigit = /(\d)e/.exec(rounded)?.[1];
  return lastDigit && Number(rounded) === value ? String(value).replace(/[1-9](?=0*(e.*)?$)/, lastDigit) : String(value);
}

/** @param {Bytes} bytes Sixteen. */
export function uuidText(bytes) {
  return hex(bytes).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/**
 * Days since 1970 as `2027-01-31`. Null outside the years 0 to 9999.
 * @param {bigint} days
 */
export function dateText(days) {
  return days < DAY_MIN || days > DAY_MAX ? null : new Date(Number(days * SECONDS_PER_DAY) * 1000).toISOString().slice(0, 10);
}

/**
 * A time of day as `12:00:00.000`. Null outside the day.
 * @param {bigint} ticks
 * @param {number} digits A second has 10^digits ticks.
 */
export function timeText(ticks, digits) {
  const perSecond = 10n ** BigInt(digits);
  if (ticks < 0n || ticks >= SECONDS_PER_DAY * perSecond) return null;
  const clock = new Date(Number(ticks / perSecond) * 1000).toISOString().slice(11, 19);
  return `${clock}.${String(ticks % perSecond).padStart(digits, "0")}`;
}

/**
 * Ticks since 1970 as `2027-01-31T12:00:00.000`, without a zone.
 * @param {bigint} ticks
 * @param {number} digits
 */
export function timestampText(ticks, digits) {
  const perDay = SECONDS_PER_DAY * 10n ** BigInt(digits);
  const withinDay = ((ticks % perDay) + perDay) % perDay;
  const day = dateText((ticks - withinDay) / perDay);
  return day && `${day}T${timeText(withinDay, digits)}`;
}
