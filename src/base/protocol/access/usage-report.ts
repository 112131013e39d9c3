import { ByteReader, ByteWriter } from '../bytes.ts'
import { readList, writeList } from './policy.ts'

/** The counts of one user since the node started. `ISSUER/*` stands for all its visitors. */
export interface UserUsage {
  readonly user: string
  /** Reads and writes. */
  readonly requests: number
  /** Refusals for lack of a token or permission. */
  readonly denied: number
  /** Refusals because of a rate or a share. */
  readonly limited: number
}

export interface KeyUsage {
  readonly key: Uint8Array
  /** Estimated from a sample. */
  readonly perMinute: number
}

/** The response to a `usage` request. */
export interface UsageReport {
  readonly users: readonly UserUsage[]
  readonly keys: readonly KeyUsage[]
}

/** Layout: count, users (name · requests, denied, limited) · count, keys (key · perMinute). */
export function encodeUsageReport({ users, keys }: UsageReport): Uint8Array {
  const writer = new ByteWriter()
  writeList(writer, users, (to, { user, requests, denied, limited }) =>
    to.text(user).figure(requests).figure(denied).figure(limited)
  )
  writeList(writer, keys, (to, { key, perMinute }) => to.bytes(key).figure(perMinute))
  return writer.finish()
}

/** Throws Malformed. */
export function decodeUsageReport(bytes: Uint8Array): UsageReport {
  const reader = new ByteReader(bytes)
  const users = readList(reader, () => ({
    user: reader.text(),
    requests: reader.varint(),
    denied: reader.varint(),
    limited: reader.varint()
  }))
  const keys = readList(reader, () => ({ key: reader.bytes(), perMinute: reader.varint() }))
  reader.end()
  return { users, keys }
}
