// Leader zones and node weights, with which an operator steers the planner.

import { utf8 } from '../bytes.ts'
import { checked, converted, list, text, varint } from '../encoding/layout.ts'
import { LEADER_ZONES_MAX, WEIGHT_BOUNDS } from '../limits.ts'

const ZONE_BYTES_MAX = 256
const HUNDREDTHS = 100

export const WEIGHT_TEXT = `a number from ${WEIGHT_BOUNDS.join(' to ')} with at most two decimals`
export const ZONES_TEXT = `up to ${LEADER_ZONES_MAX} zones of 1 to ${ZONE_BYTES_MAX} bytes`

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

export const WEIGHT = checked(
  converted(
    varint,
    (stored) => stored / HUNDREDTHS,
    (weight) => Math.round(weight * HUNDREDTHS)
  ),
  (weight) => !isWeight(weight) && `a weight must be ${WEIGHT_TEXT}, not ${weight}`
)

export const ZONES = list(LEADER_ZONES_MAX, text(ZONE_BYTES_MAX))
