import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import { decodeCommand } from '../protocol/command.ts'
import { ATTRIBUTES_SINCE, commandSince, isOlderVersion } from '../protocol/formats.ts'
import { PROTOCOL_VERSION } from '../protocol/handshake.ts'
import { COMMAND_BYTES_MAX, FRAME_BODY_BYTES_MAX } from '../protocol/limits.ts'

/** What a command entry carries: everything a leader gathered in one turn. */
export interface EntryBody {
  /** Whether increments give a record the counter attribute: since the cluster was upgraded. */
  readonly flagsCounters: boolean
  /** The leader's clock, milliseconds since 1970. */
  readonly time: number
  /** Encoded commands, in the order they apply; views into the entry. */
  readonly commands: Uint8Array[]
}

const PLAIN = 1
const FLAGS_COUNTERS = 2

/**
 * `clusterVersion` decides what the commands do, on every replica and at each replay of the log.
 * Layout: version u8 (2: increments flag counters) · time varint · count varint · each command with
 * its length before it.
 */
export function encodeBody(
  time: number,
  commands: readonly Uint8Array[],
  clusterVersion = 1
): Uint8Array {
  let size = 1 + 8 + 8
  for (const command of commands) size += command.length + 4
  const writer = new ByteWriter(size)
  writer.u8(clusterVersion < ATTRIBUTES_SINCE ? PLAIN : FLAGS_COUNTERS)
  writer.varint(time).varint(commands.length)
  for (const command of commands) writer.bytes(command)
  // Of its own: an entry stays in the tail of a quiet log for hours, and must not keep a block.
  return writer.finish().slice()
}

/** Throws Malformed. The commands are views into `bytes`. */
export function decodeBody(bytes: Uint8Array): EntryBody {
  if (bytes.length > FRAME_BODY_BYTES_MAX) throw new Malformed('entry too large')
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  if (version !== PLAIN && version !== FLAGS_COUNTERS)
    throw new Malformed(`unknown entry version ${version}`)
  const time = reader.varint()
  const count = reader.varint()
  if (count > reader.remaining) throw new Malformed(`${count} commands in too few bytes`)
  const commands: Uint8Array[] = []
  for (let i = 0; i < count; i++) commands.push(reader.bytes(COMMAND_BYTES_MAX))
  reader.end()
  return { flagsCounters: version === FLAGS_COUNTERS, time, commands }
}

/** The version that the cluster of this entry had at least. */
export const clusterVersionIn = (bytes: Uint8Array): number =>
  bytes[0] === FLAGS_COUNTERS ? ATTRIBUTES_SINCE : 1

/**
 * Throws Malformed at what `apply` could not read, or a program of `version` could not: such an
 * entry must not get into a log.
 */
export function checkEntry(bytes: Uint8Array, version = PROTOCOL_VERSION): void {
  const { flagsCounters, commands } = decodeBody(bytes)
  if (flagsCounters && version < ATTRIBUTES_SINCE) throw new Malformed('newer entry')
  for (const command of commands) {
    const { operation } = decodeCommand(command)
    if (isOlderVersion(version) && commandSince(operation) > version)
      throw new Malformed('newer command')
  }
}
