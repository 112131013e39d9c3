import type { DialFailure } from './transport.ts'

/** For people: what each failure says about the address. Completes "/ip4/…/tcp/7101: …". */
export const DIAL_FAILURES: Readonly<Record<DialFailure, string>> = {
  refused: 'refused: nothing listens there',
  'timed-out': 'no answer in time',
  'unknown-host': 'the host name is not known',
  unreachable: 'unreachable, or the connection broke',
  'wrong-key': 'it has another cluster key, or none',
  'wrong-peer': 'another node answers there than /p2p/ names',
  'not-keymesh': 'what listens there is no KeyMesh node',
  incompatible: 'its version of KeyMesh has no protocol in common with this one',
  self: 'it is this node'
}

/**
 * Whether the same dial fails again until somebody changes a setting, here or there. (`wrong-peer`
 * is not among them: another node may have taken the address over for a while.)
 */
export const needsOperator = (failure: DialFailure): boolean =>
  failure === 'wrong-key' || failure === 'not-keymesh' || failure === 'incompatible'

/** Why a socket cannot listen on an address. */
export type ListenProblem =
  | 'in-use'
  /** No interface of this machine has the address, or not yet. */
  | 'not-available'
  /** The name has no address, or no name server answers. */
  | 'unknown-host'
  | 'not-permitted'
  | 'other'

/** One address that cannot be listened on. */
export interface ListenFailure {
  /** As configured. */
  readonly address: string
  readonly problem: ListenProblem
  /** For people: what the system says, without the address. */
  readonly message: string
}

/** None of the addresses can be listened on. */
export class ListenError extends Error {
  readonly failures: readonly ListenFailure[]

  constructor(failures: readonly ListenFailure[], options?: ErrorOptions) {
    const details = failures.map(({ address, message }) => `${address}: ${message}`)
    super(`cannot listen on ${details.join('; ')}`, options)
    this.name = 'ListenError'
    this.failures = failures
  }
}

const PROBLEMS: Readonly<Record<string, readonly [ListenProblem, message: string]>> = {
  EADDRINUSE: ['in-use', 'the address is in use'],
  EADDRNOTAVAIL: ['not-available', 'this machine has no such address'],
  EAFNOSUPPORT: ['not-available', 'this machine has no addresses of this family'],
  ENOTFOUND: ['unknown-host', 'the name is not known'],
  EAI_AGAIN: ['unknown-host', 'the name server does not answer'],
  EACCES: ['not-permitted', 'this user may not listen there'],
  EPERM: ['not-permitted', 'this user may not listen there']
}

/** What `error`, from an attempt to listen on `address`, says. Works for every socket. */
export function listenFailureOf(address: string, error: unknown): ListenFailure {
  const code = error instanceof Error && 'code' in error ? String(error.code) : ''
  const known = Object.hasOwn(PROBLEMS, code) ? PROBLEMS[code] : undefined
  if (known !== undefined) return { address, problem: known[0], message: known[1] }
  const message = error instanceof Error ? error.message : String(error)
  return { address, problem: 'other', message }
}

/** Whether the same attempt may succeed later, without a change of the settings. */
export function mayListenLater({ problem }: ListenFailure): boolean {
  return problem === 'in-use' || problem === 'not-available' || problem === 'unknown-host'
}
