import { errorCode, errorMessage } from '../platform/errors.ts'
import type { DialFailure } from './transport.ts'

/** The message for each failure, printed after the address: "/ip4/…/tcp/7101: …". */
export const DIAL_FAILURES: Readonly<Record<DialFailure, string>> = {
  refused: 'refused: nothing listens there',
  'timed-out': 'the connection timed out',
  'unknown-host': 'the host name is not known',
  unreachable: 'the host is unreachable, or the connection broke',
  'too-many-clients':
    'the node closed the connection, probably because it has too many clients; use one client ' +
    'per process',
  'wrong-key': 'the node has another cluster key, or none',
  'wrong-peer': 'the id of the node differs from the /p2p/ suffix',
  'not-keymesh': 'the server is not a KeyMesh node, or this is its port for another protocol',
  'http-port':
    'this port serves HTTP or TLS; use the --listen address of the node (port 7101 by default), ' +
    'or a URL: http(s):// on the command line, ws(s):// in connect()',
  incompatible: 'the node runs an incompatible version of KeyMesh',
  self: 'the address belongs to this node',
  'not-client-address':
    'this is the address for nodes; with a token, use the client port (by default, this port + ' +
    '100)',
  'wrong-identity':
    'the node is not in the cluster that issued the token, so the token was not sent; in a ' +
    'visitor token, check the claim aud',
  'wrong-token':
    'the token has expired or been replaced, or its user has been removed; the user behind a ' +
    'visitor token also needs --issuer',
  'no-socket':
    'the WebSocket was not opened: no node is ready there, it has too many, its certificate is ' +
    "not trusted, or its --allow-origin lacks this page's origin",
  'no-token': 'pass the token option',
  'stale-token': 'the token was refused, and there is no new one yet'
}

type ListenProblem =
  | 'in-use'
  /** No network interface has this address at the moment. */
  | 'not-available'
  | 'unknown-host'
  | 'not-permitted'
  | 'other'

export interface ListenFailure {
  readonly address: string
  readonly problem: ListenProblem
  /** A readable reason that does not repeat the address. */
  readonly message: string
}

const PROBLEMS: Readonly<Record<string, readonly [ListenProblem, message: string]>> = {
  EADDRINUSE: ['in-use', 'the address is in use'],
  EADDRNOTAVAIL: ['not-available', 'this machine has no such address'],
  EAFNOSUPPORT: ['not-available', 'this machine has no addresses of this family'],
  ENOTFOUND: ['unknown-host', 'the name is not known'],
  EAI_AGAIN: ['unknown-host', 'the name server does not answer'],
  EACCES: ['not-permitted', 'permission denied'],
  EPERM: ['not-permitted', 'permission denied']
}

/**
 * Whether the dial keeps failing until an operator changes a setting. `wrong-peer` is excluded,
 * because the address may be assigned to another node only temporarily.
 */
export const needsOperator = (failure: DialFailure): boolean =>
  ['wrong-key', 'not-keymesh', 'http-port', 'incompatible'].includes(failure)

/** Listening failed on all configured addresses. */
export class ListenError extends Error {
  readonly failures: readonly ListenFailure[]

  constructor(failures: readonly ListenFailure[], options?: ErrorOptions) {
    const details = failures.map(({ address, message }) => `${address}: ${message}`)
    super(`cannot listen on ${details.join('; ')}`, options)
    this.name = 'ListenError'
    this.failures = failures
  }
}

export function listenFailureOf(address: string, error: unknown): ListenFailure {
  const code = errorCode(error)
  const known = Object.hasOwn(PROBLEMS, code) ? PROBLEMS[code] : undefined
  if (known !== undefined) return { address, problem: known[0], message: known[1] }
  const message = errorMessage(error)
  return { address, problem: 'other', message }
}
