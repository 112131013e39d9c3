import { assert } from '../../platform/assert.ts'
import { ByteReader, ByteWriter, Malformed, unlessMalformed } from '../bytes.ts'
import { checked, list, text, u8, type ValueOf, varint, within } from '../encoding/layout.ts'
import { bit, flagsByte, struct } from '../encoding/struct.ts'
import { encodeFrame, FRAME } from './frame.ts'
import { SITE_ROLE, type SiteRole } from './site-role.ts'

/** The newest version of hellos, frames, commands and records that this build supports. */
export const PROTOCOL_VERSION = 8

/** The oldest cluster version that this build serves. It upgrades the data of older ones first. */
export const SERVED_VERSION_MIN = PROTOCOL_VERSION - 1

export const isServedVersion = (clusterVersion: number): boolean =>
  clusterVersion >= SERVED_VERSION_MIN

export const HELLO_BYTES_MAX = 64 * 1024
export const BOOTS_MAX = 256
const ADDRESSES_MAX = 32
const TEXT = text(1_024)

const hexIdOrEmpty = (field: string) =>
  checked(TEXT, (id) => !/^([0-9a-f]{32})?$/.test(id) && `invalid ${field} in the hello`)

const ADDRESS_COUNT = within(
  u8,
  [0, ADDRESSES_MAX],
  (count) => `the hello has ${count} addresses; the maximum is ${ADDRESSES_MAX}`
)

/** One start of a node, and the number of a record that was durable in its log at some time. */
export type Boot = ValueOf<typeof BOOT>
const BOOT = struct({
  /** How often the node has started. With `bootNonce`, this identifies the running process. */
  bootCount: varint,
  /** Random for each start, to distinguish processes that run on copies of one disk. */
  bootNonce: varint,
  /** The number of the last synced log record. It decreases only if the disk lost data. */
  durableSequence: varint
})
const BOOTS = list(BOOTS_MAX, BOOT)

/** Every version begins with these fields, so that a peer of any version can be told to update. */
const FIRST_FIELDS = struct(
  /** The sender's protocol version. */
  { version: checked(varint, (version) => version === 0 && 'the hello has the invalid version 0') },
  flagsByte(() => undefined),
  {
    client: bit(1),
    /** The node was started with --bootstrap and has not formed a cluster yet. */
    bootstrap: bit(2),
    /** Empty until the node has joined a cluster. */
    clusterId: hexIdOrEmpty('cluster id'),
    nodeId: TEXT,
    storeId: hexIdOrEmpty('store id')
  },
  BOOT,
  {
    /** The epoch of the sender's cluster map, or 0 if it has none. */
    epoch: varint,
    /** With `bootstrap`: how many nodes the sender waits for. */
    expect: varint,
    /** libp2p multiaddrs without the /p2p suffix. */
    addresses: list(ADDRESS_COUNT, TEXT),
    http: TEXT,
    zone: TEXT
  }
)

/** The first message from each end of a new link. A client leaves most fields empty. */
export interface Hello extends ValueOf<typeof FIRST_FIELDS> {
  /** The sender's latest boots, oldest first, with the log position at each start. */
  readonly boots?: readonly Boot[] | undefined
  /** Only from a node to a client. */
  readonly role?: SiteRole | undefined
}

export const CLIENT_HELLO: Hello = {
  version: PROTOCOL_VERSION,
  client: true,
  clusterId: '',
  nodeId: '',
  storeId: '',
  bootCount: 0,
  bootNonce: 0,
  durableSequence: 0,
  epoch: 0,
  bootstrap: false,
  expect: 0,
  addresses: [],
  http: '',
  zone: ''
}

/** A node or client of version N can talk to those of versions N - 1 to N + 1. */
export const isPeerCompatible = (version: number, own: number = PROTOCOL_VERSION): boolean =>
  Math.abs(version - own) <= 1

/**
 * Readers ignore trailing bytes. To add a field, append it, and give it a default in `decodeHello`
 * for when no bytes remain.
 */
export function encodeHello(hello: Hello): Uint8Array {
  assert(hello.addresses.length <= ADDRESSES_MAX, 'the hello has too many addresses')
  const writer = new ByteWriter()
  FIRST_FIELDS.write(writer, hello)
  if (hello.client) return writer.finish()
  BOOTS.write(writer, hello.boots ?? [])
  SITE_ROLE.write(writer, hello.role)
  return writer.finish()
}

/** Throws Malformed. The caller must check that the version is compatible. */
export function decodeHello(bytes: Uint8Array): Hello {
  if (bytes.length > HELLO_BYTES_MAX)
    throw new Malformed(`the hello is too large: ${bytes.length} bytes`)
  const reader = new ByteReader(bytes)
  const hello = FIRST_FIELDS.read(reader)
  const { version, client, nodeId } = hello
  // The caller refuses this peer by its version.
  if (version < SERVED_VERSION_MIN) return hello
  const boots = client ? [] : BOOTS.read(reader)
  const hasRole = !client && reader.remaining > 0
  const role = hasRole ? SITE_ROLE.read(reader) : undefined
  if (client !== (nodeId === ''))
    throw new Malformed(
      'the hello comes from a node but has no node id, or from a client but has one'
    )
  return { ...hello, ...(boots.length > 0 && { boots }), ...(role && { role }) }
}

export function readHello(bytes: Uint8Array): Hello | undefined {
  return unlessMalformed(() => decodeHello(bytes))
}

export const encodeHelloFrame = (hello: Uint8Array): readonly Uint8Array[] =>
  encodeFrame([FRAME.hello], [hello])

/** The length of the head, and the head as msgpack. */
const HELLO_FRAME_START = [0, 0, 0, 2, 0x91, FRAME.hello]

/** The hello in a frame, if it is of that kind. Other frames are not decoded. */
export function announcedHello(frame: Uint8Array): Hello | undefined {
  const isHello = HELLO_FRAME_START.every((byte, i) => frame[i] === byte)
  return isHello ? readHello(frame.subarray(HELLO_FRAME_START.length)) : undefined
}
