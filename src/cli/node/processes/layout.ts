import { existsSync, readdirSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import path from 'node:path'
import { MACHINE_ZONE_BYTES_MAX } from '../../../base/protocol/cluster/map.ts'
import { checkOptions, InvalidOptions, type NodeOptions } from '../../../node/options.ts'

// Derives the directory and addresses of each process of `keymesh start --processes`. Process 1
// uses the configured ones unchanged.

const PROCESSES_MAX = 64

/** Throws InvalidOptions. */
export function parseProcessCount(value: number | 'auto' = 1): number {
  if (value === 'auto') return Math.min(availableParallelism(), PROCESSES_MAX)
  if (value >= 1 && value <= PROCESSES_MAX) return value
  throw new InvalidOptions(`processes: must be from 1 to ${PROCESSES_MAX} or auto, not ${value}`)
}

export const directoryOf = (data: string, number: number): string =>
  number === 1 ? data : path.join(data, `process-${number}`)

/** Returns the numbers from 1 to `count`, and any higher ones that still have a data directory. */
export function processNumbers(data: string, count: number): number[] {
  const names = existsSync(path.join(data, 'format')) ? readdirSync(data) : []
  const existing = names
    .flatMap((name) => /^process-([2-9]|[1-9]\d)$/.exec(name)?.[1] ?? [])
    .map(Number)
  const requested = Array.from({ length: count }, (_, i) => i + 1)
  return [...new Set([...requested, ...existing])].sort((a, b) => a - b)
}

/**
 * Returns the options of a process. Only process 1 takes part in forming a cluster. Process N adds
 * N - 1 to each libp2p port, and all processes share the other listeners. Throws InvalidOptions.
 */
export function optionsOf(options: NodeOptions, number: number): NodeOptions {
  if (number === 1) return options
  const { listen, announce, clientListen, clientAnnounce, seeds, zone } = checkOptions(options)
  const zoneBytes = Buffer.byteLength(zone)
  if (zoneBytes > MACHINE_ZONE_BYTES_MAX) {
    throw new InvalidOptions(
      `zone: the name has ${zoneBytes} bytes; the maximum with --processes is ` +
        `${MACHINE_ZONE_BYTES_MAX}`
    )
  }
  const shift = (address: string): string =>
    address.replace(/\/tcp\/([1-9]\d*).*$/, (_, port) => `/tcp/${Number(port) + number - 1}`)
  const own = {
    ...options,
    data: directoryOf(options.data, number),
    listen: listen.map(shift),
    announce: announce.map(shift),
    clientListen: clientListen.map(shift),
    clientAnnounce: clientAnnounce.map(shift),
    seeds,
    bootstrap: false,
    expect: 1
  }
  checkOptions(own)
  return own
}
