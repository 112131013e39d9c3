import { ByteReader, ByteWriter, Malformed } from '../../base/protocol/bytes.ts'
import { decodeCommand } from '../../base/protocol/command.ts'
import {
  ATTRIBUTES_SINCE,
  commandSince,
  isOlderVersion,
  REPLY_RESERVATIONS_SINCE
} from '../../base/protocol/formats.ts'
import { PROTOCOL_VERSION } from '../../base/protocol/handshake.ts'
import { COMMAND_BYTES_MAX, FRAME_BODY_BYTES_MAX } from '../../base/protocol/limits.ts'

/** The data of a command entry: one batch of proposals. */
export interface EntryBody {
  /**
   * Whether an increment marks the key's value as a counter in its attributes. True from cluster
   * version 2 on.
   */
  readonly flagsCounters: boolean
  /** Whether stored Redis replies keep only further replies out of a session. From version 3. */
  readonly separatesReplies: boolean
  /** The group time at which the leader proposed the entry, in Unix ms. */
  readonly time: number
  /** Encoded commands, in the order they apply; views into the entry. */
  readonly commands: Uint8Array[]
}

/** The last cluster version that changed how entries are applied. */
const VERSION_MAX = REPLY_RESERVATIONS_SINCE

/**
 * Layout: version (u8), time (varint), count (varint), then each command after its length. The
 * version byte is derived from `clusterVersion`, so that every replica applies the entry by the
 * same rules.
 */
export function encodeBody(
  time: number,
  commands: readonly Uint8Array[],
  clusterVersion = 1
): Uint8Array {
  let size = 1 + 8 + 8
  for (const command of commands) size += command.length + 4
  const writer = new ByteWriter(size)
  writer.u8(Math.min(clusterVersion, VERSION_MAX))
  writer.varint(time).varint(commands.length)
  for (const command of commands) writer.bytes(command)
  // Copy out of the writer's shared buffer: an entry can stay in memory for hours, and would keep
  // that whole buffer alive.
  return writer.finish().slice()
}

/** Throws Malformed. The commands are views into `bytes`. */
export function decodeBody(bytes: Uint8Array): EntryBody {
  if (bytes.length > FRAME_BODY_BYTES_MAX)
    throw new Malformed(`the log entry is too large: ${bytes.length} bytes`)
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  if (version < 1 || version > VERSION_MAX) throw new Malformed(`unknown entry version ${version}`)
  const time = reader.varint()
  const commands = reader.list(reader.remaining, () => reader.bytes(COMMAND_BYTES_MAX))
  reader.end()
  const separatesReplies = version >= REPLY_RESERVATIONS_SINCE
  return { flagsCounters: version >= ATTRIBUTES_SINCE, separatesReplies, time, commands }
}

/** A lower bound of the cluster version at which the entry was proposed. */
export const clusterVersionIn = (bytes: Uint8Array): number => bytes[0] ?? 1

/**
 * Checks an entry before it is appended. Throws Malformed if a node with protocol `version` could
 * not apply it.
 */
export function checkEntry(bytes: Uint8Array, version = PROTOCOL_VERSION): void {
  const { commands } = decodeBody(bytes)
  if (clusterVersionIn(bytes) > version)
    throw new Malformed(`version ${version} does not support the format of the entry`)
  for (const command of commands) {
    const { operation } = decodeCommand(command)
    if (isOlderVersion(version) && commandSince(operation) > version)
      throw new Malformed(`version ${version} does not support this ${operation.type} command`)
  }
}
