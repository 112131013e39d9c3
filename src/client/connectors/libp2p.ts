import { errorMessage } from '../../base/platform/errors.ts'
import { realClock, realTimers } from '../../base/platform/system.ts'
import { TaskQueues } from '../../base/platform/task-queues.ts'
import { emitWarning } from '../../base/platform/warnings.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import { openLibp2p } from '../../base/transport/mesh/libp2p.ts'
import { isDialable, verifySignature } from '../../base/transport/mesh/libp2p-host.ts'
import {
  beginsWithClusterKey,
  type ClusterKeys,
  multiaddrOf,
  parseClusterKeys,
  type Transport
} from '../../base/transport/transport.ts'
import { isWellFormedToken, TOKEN_LENGTH, TOKEN_PREFIX, type TokenSource } from '../auth/token.ts'
import { isVisitorToken, parseVisitorToken } from '../auth/visitor-token.ts'
import type { Connector, ConnectorOptions } from './connector.ts'
import { deferTransport } from './deferred-transport.ts'
import { checkNodeVersion } from './node-version.ts'

const TOKEN_SEED_DEFAULT = '/ip4/127.0.0.1/tcp/7201'
const SEED_DEFAULT = '/ip4/127.0.0.1/tcp/7101'
/**
 * `connect` refuses a node's HTTP token, which has no public key for verifying the node. Nor may
 * the node prove that it knows the token: anyone could use that proof to guess the token offline.
 */
const HTTP_TOKEN_ADVICE =
  "A node's HTTP token works only on its HTTP and Redis ports. Get a token from " +
  '"keymesh user add", or run "keymesh auth recover NAME --data DIR" on a node for an admin ' +
  'token. Before "keymesh auth enable", connect without a token'

const WARNING_ADDRESSES_MAX = 10

/**
 * At most eight clients with the same seeds connect at a time. A queued client does not time out as
 * long as clients ahead of it keep connecting successfully.
 */
const connecting = new TaskQueues(8, realClock)

/** Links to each node that the client needs. */
export function libp2pConnector({ seeds: given, token, clusterKey }: ConnectorOptions): Connector {
  checkNodeVersion(process.versions)
  const seeds = (given ?? [token === undefined ? SEED_DEFAULT : TOKEN_SEED_DEFAULT]).map(checkSeed)
  const keys = parseClusterKeys(clusterKey)
  if (keys === undefined) throw invalid('clusterKey must be 64 hex digits or 32 bytes')
  const open: Connector['open'] = (handshakeMs, source) => openTransport(keys, handshakeMs, source)
  return {
    seeds,
    timers: realTimers,
    hasSingleLink: false,
    queue: connecting.run.bind(connecting),
    checkToken,
    open,
    openOnDemand: (handshakeMs, source) => deferTransport(() => open(handshakeMs, source)),
    onOutOfReach: warnOutOfReach
  }
}

function checkSeed(address: string): string {
  if (beginsWithClusterKey(address))
    throw invalid('seeds: a seed looks like a cluster key; pass the key as clusterKey')
  const seed = multiaddrOf(address)
  if (!/\s/.test(seed) && isDialable(seed)) return seed
  const example = `use HOST:PORT or a multiaddr such as ${SEED_DEFAULT}`
  throw invalid(`seeds: ${seed} is not a valid node address; ${example}`)
}

/** Emits a process warning, which applications can handle or silence with --disable-warning. */
function warnOutOfReach(addresses: readonly string[]): void {
  const more =
    addresses.length > WARNING_ADDRESSES_MAX
      ? ` and ${addresses.length - WARNING_ADDRESSES_MAX} more`
      : ''
  const list = addresses.slice(0, WARNING_ADDRESSES_MAX).join('; ')
  const message =
    `some nodes cannot be dialled from here (${list}${more}). Other nodes forward requests ` +
    'to them, which is slower. If these nodes are running, check the firewall, or start them ' +
    'with --announce and addresses that clients can dial'
  emitWarning(message, 'KEYMESH_OUT_OF_REACH')
}

function checkToken(text: string): void {
  if (isWellFormedToken(text)) return
  if (isVisitorToken(text))
    throw errorOf(failure('unauthenticated', `the visitor token ${parseVisitorToken(text)}`))
  const message =
    text.includes(TOKEN_PREFIX) || text === ''
      ? `the token is malformed: it has ${text.length} characters. A token from ` +
        `"keymesh user add" has ${TOKEN_LENGTH} characters and begins with ${TOKEN_PREFIX}`
      : `the token is not a user's token, which begins with ${TOKEN_PREFIX}. ${HTTP_TOKEN_ADVICE}`
  throw errorOf(failure('unauthenticated', message))
}

async function openTransport(keys: ClusterKeys, handshakeMs: number, token?: TokenSource) {
  if (token === undefined) return await openMesh(keys, handshakeMs)
  const { CLIENT_ADDRESS_KEY, TokenTransport } = await import('../auth/token-transport.ts')
  const inner = await openMesh({ clusterKey: CLIENT_ADDRESS_KEY }, handshakeMs)
  return new TokenTransport(inner, token, realTimers, verifySignature)
}

async function openMesh(keys: ClusterKeys, handshakeMs: number): Promise<Transport> {
  const anonymous = { role: 'client', privateKey: undefined, listen: [], announce: [] } as const
  const bounds = { upgradeTimeoutMs: handshakeMs, helloTimeoutMs: handshakeMs }
  try {
    return await openLibp2p({ ...anonymous, ...keys, bounds })
  } catch (cause) {
    const message = `the libp2p transport could not be opened: ${errorMessage(cause)}`
    throw errorOf(failure('unavailable', message), { cause })
  }
}
