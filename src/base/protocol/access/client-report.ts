import { ByteReader, ByteWriter } from '../bytes.ts'
import { readList, writeList } from './policy.ts'

/** The callers at one IP address that have used a node without a token. */
export interface TokenlessClient {
  readonly address: string
  /** `client` for a libp2p client with the cluster key; otherwise `http` or `redis`. */
  readonly via: string
  /** The open libp2p connections. */
  readonly connections: number
  /** The time since the last request or connection. */
  readonly idleMs: number
}

/** The response to a `clients` request. */
export interface ClientReport {
  /** The epoch of the cluster map from which the node takes its users and roles. */
  readonly epoch: number
  readonly clients: readonly TokenlessClient[]
}

/** Layout: epoch · count, clients (address, via texts · connections, idleMs varints). */
export function encodeClientReport({ epoch, clients }: ClientReport): Uint8Array {
  const writer = new ByteWriter().varint(epoch)
  writeList(writer, clients, (to, { address, via, connections, idleMs }) =>
    to.text(address).text(via).figure(connections).figure(idleMs)
  )
  return writer.finish()
}

/** Throws Malformed. */
export function decodeClientReport(bytes: Uint8Array): ClientReport {
  const reader = new ByteReader(bytes)
  const epoch = reader.varint()
  const clients = readList(reader, () => ({
    address: reader.text(),
    via: reader.text(),
    connections: reader.varint(),
    idleMs: reader.varint()
  }))
  reader.end()
  return { epoch, clients }
}
