// Leader zones and node weights, with which an operator steers the planner.

import { type ByteReader, type ByteWriter, Malformed, utf8 } from './bytes.ts'
import { LEADER_ZONES_MAX, WEIGHT_BOUNDS } from './limits.ts'

const ZONE_BYTES_MAX = 256
const HUNDREDTHS = 100

export const WEIGHT_TEXT = `a number from ${WEIGHT_BOUNDS.join(' to ')} with at most two decimals`

export function isWeight(weight: number): boolean {
  const [min, max] = WEIGHT_BOUNDS
  return weight >= min && weight <= max && Math.round(weight * HUNDREDTHS) / HUNDREDTHS === weight
}

/** Says why the zones cannot be encoded, if they cannot. */
export function zonesProblem(zones: readonly string[]): string | undefined {
  if (zones.length > LEADER_ZONES_MAX)
    return `there are ${zones.length} leader zones; the maximum is ${LEADER_ZONES_MAX}`
  const isValid = (zone: string): boolean => zone !== '' && utf8(zone).length <= ZONE_BYTES_MAX
  return zones.every(isValid) ? undefined : `a zone must have 1 to ${ZONE_BYTES_MAX} bytes`
}

export function writeWeight(writer: ByteWriter, weight: number): void {
  writer.varint(Math.round(weight * HUNDREDTHS))
}

/** Throws Malformed. */
export function readWeight(reader: ByteReader): number {
  const weight = reader.varint() / HUNDREDTHS
  if (!isWeight(weight)) throw new Malformed(`a weight must be ${WEIGHT_TEXT}, not ${weight}`)
  return weight
}

export function writeZones(writer: ByteWriter, zones: readonly string[]): void {
  writer.varint(zones.length)
  for (const zone of zones) writer.text(zone)
}

/** Throws Malformed. */
export function readZones(reader: ByteReader): readonly string[] {
  return reader.list(LEADER_ZONES_MAX, () => reader.text(ZONE_BYTES_MAX))
}
