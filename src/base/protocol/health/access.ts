import { boolean, converted, u8 } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'

/** What each node decides for itself to require of its callers. A position is a bit on the wire. */
export const SAFEGUARDS = ['token', 'tls', 'client-certificate'] as const
export type Safeguard = (typeof SAFEGUARDS)[number]

/** Whether a node requires each. One is absent if the node has no port to which it applies. */
export type Safeguards = { readonly [Name in Safeguard]?: boolean | undefined }

export interface AccessReport extends Safeguards {
  /** Whether a user issues visitor tokens while authentication is disabled. */
  readonly hasIssuerWithoutAuth: boolean
}

const bitsOf = (report: Safeguards, isRequired: boolean): number =>
  SAFEGUARDS.reduce((all, name, i) => (report[name] === isRequired ? all | (1 << i) : all), 0)

const safeguardsOf = (bits: number, isRequired: boolean): Safeguards =>
  Object.fromEntries(SAFEGUARDS.filter((_, i) => bits & (1 << i)).map((name) => [name, isRequired]))

export const ACCESS_REPORT = converted(
  struct({ required: u8, notRequired: u8, hasIssuerWithoutAuth: boolean }),
  ({ required, notRequired, hasIssuerWithoutAuth }): AccessReport => ({
    ...safeguardsOf(required, true),
    ...safeguardsOf(notRequired, false),
    hasIssuerWithoutAuth
  }),
  (report) => ({ ...report, required: bitsOf(report, true), notRequired: bitsOf(report, false) })
)
