import type { ByteReader, ByteWriter } from '../bytes.ts'

/** What each node decides for itself to require of its callers. A position is a bit on the wire. */
export const SAFEGUARDS = ['token', 'tls', 'client-certificate'] as const
export type Safeguard = (typeof SAFEGUARDS)[number]

/** Whether a node requires each. One is absent if the node has no port to which it applies. */
export type Safeguards = { readonly [Name in Safeguard]?: boolean | undefined }

export interface AccessReport extends Safeguards {
  /** Whether a user issues visitor tokens while authentication is disabled. */
  readonly hasIssuerWithoutAuth: boolean
}

/** Layout: required safeguards u8 · those that are not required u8 · hasIssuerWithoutAuth u8. */
export function writeAccess(writer: ByteWriter, report: AccessReport): void {
  const bits = (isRequired: boolean): number =>
    SAFEGUARDS.reduce((all, name, i) => (report[name] === isRequired ? all | (1 << i) : all), 0)
  writer.u8(bits(true)).u8(bits(false)).u8(Number(report.hasIssuerWithoutAuth))
}

export function readAccess(reader: ByteReader): AccessReport {
  const entries = [true, false].flatMap((isRequired) => {
    const bits = reader.u8()
    return SAFEGUARDS.filter((_, i) => bits & (1 << i)).map((name) => [name, isRequired] as const)
  })
  return { ...Object.fromEntries(entries), hasIssuerWithoutAuth: reader.boolean() }
}
