import fs from 'node:fs'
import path from 'node:path'
import { DiskFault, isOutOfSpace, isTemporaryFault } from '../base/platform/disk.ts'
import { errorCode, errorMessage } from '../base/platform/errors.ts'
import { type Logger, silentLogger } from '../base/platform/logger.ts'
import { memoryLimit } from '../base/platform/memory-limit.ts'
import type { StateStore } from '../base/platform/state-store.ts'
import { machineBoot, realClock, realTimers, systemRandom } from '../base/platform/system.ts'
import type { ClusterSettings } from '../base/protocol/cluster-map.ts'
import { type Failure, failure } from '../base/protocol/errors.ts'
import { loadHash } from '../base/protocol/partitioning.ts'
import { ListenError, listenFailureOf } from '../base/transport/errors.ts'
import { type Libp2pTransport, openLibp2p } from '../base/transport/libp2p.ts'
import { generateIdentity, isDialable, peerIdOf } from '../base/transport/libp2p-host.ts'
import { InvalidCertificate } from '../base/transport/tls/certificate-files.ts'
import { Certificates } from '../base/transport/tls/certificates.ts'
import { writeFenced } from '../client/operations/fenced-write.ts'
import { runTransaction } from '../client/operations/transaction.ts'
import { Watcher } from '../client/operations/watcher.ts'
import { UnusableData } from '../core/server/data/identity.ts'
import { limitsForDisk, limitsForMemory, type NodeLimits } from '../core/server/limits.ts'
import { createLocalContext } from '../core/server/local-client.ts'
import { NODE_METRICS } from '../core/server/metrics.ts'
import { NodeServer, readinessProblems } from '../core/server/node.ts'
import { openVerifiedLevel } from '../core/storage/checksums/verified-store.ts'
import { syncDirectoryNow } from '../core/storage/directory-sync.ts'
import { DiskCounts, meteredDisk } from '../core/storage/disk-metrics.ts'
import { releaseAll, releaseToStart } from '../core/storage/disk-reserve.ts'
import { openFiles, spaceUnder } from '../core/storage/files.ts'
import type { Backend } from '../interfaces/backend/backend.ts'
import { metricsText } from '../interfaces/http/metrics.ts'
import { isLoopback } from '../interfaces/http/request-checks.ts'
import { type HttpServer, startHttpServer } from '../interfaces/http/server.ts'
import { REDIS_DATABASE_METRICS } from '../interfaces/redis/feature.ts'
import type { RedisListener } from '../interfaces/redis/server/listener.ts'
import type { S3Server } from '../interfaces/s3/listener.ts'
import {
  checkDataDirectory,
  claimDataDirectory,
  cleanDataPath,
  hideFromGit,
  makeDirectory,
  markDataDirectory
} from './data-directory.ts'
import { addFeatures, type Features } from './features.ts'
import { closeStore, Lifecycle, type NodeResources, stopTransport } from './lifecycle.ts'
import { openAccess } from './open-access.ts'
import {
  type CheckedOptions,
  checkOptions,
  InvalidOptions,
  invalidAddressMessage,
  type NodeOptions,
  TemporaryFailure
} from './options.ts'
import { openS3, scheduleFileCollection } from './start-files.ts'
import { loadRedis, openRedisListener, serveRedis } from './start-redis.ts'

const KEY_FILE = 'node.key'

/** The error that lock holders and waiters receive when this node stops. */
export const STOPPING: Failure = failure(
  'unavailable',
  'this node is stopping; retry on another node'
)

const WILDCARD_HOSTS: ReadonlySet<string> = new Set(['0.0.0.0', '[::]'])

export interface RunningNode {
  readonly server: NodeServer
  readonly http: URL | undefined
  readonly redis: URL | undefined
  readonly s3: URL | undefined
  readonly p2p: string
  readonly ready: Promise<void>
  /** The Prometheus text of this process; undefined if the HTTP API is off. */
  readonly metrics: HttpServer['metrics'] | undefined
  stop(): Promise<void>
}

/** Options that only the `keymesh` command sets. */
interface InternalOptions extends Pick<Backend, 'machineMetrics'> {
  readonly listenMs?: number
  readonly machine?: string | undefined
}

interface OpenedNode extends NodeResources {
  readonly privateKey: Uint8Array
  readonly transport: Libp2pTransport
  readonly http: HttpServer | undefined
  readonly redis: RedisListener | undefined
  readonly s3: S3Server | undefined
  readonly certificates: Certificates | undefined
}

/**
 * Starts a node. Its data directory contains `format`, `node.key` (the private key), `log/` (Raft
 * log, identity and maps) and `state/` (LevelDB, whose lock protects the whole directory).
 *
 * Rejects with TemporaryFailure or StoreLocked if a later start may succeed, with DiskFault on an
 * I/O error, and with InvalidOptions, UnusableData, StoreNewer, StoreUnsupported or LogCorrupt if
 * the operator must act. Nothing stays open after a rejection.
 */
export async function startNode(
  options: NodeOptions,
  internal: InternalOptions = {}
): Promise<RunningNode> {
  const { listenMs, machine, machineMetrics } = internal
  const logger = options.logger ?? silentLogger
  const checked = await prepareStart(options, logger)
  const limits = limitsForDisk(spaceUnder(checked.data).totalBytes, limitsForMemory(memoryLimit()))
  const resources = await openResources(checked, limits, logger)
  const { transport, http } = resources
  const onFatal = options.onFatal ?? (() => {})
  const platform = { clock: realClock, timers: realTimers, logger }
  const lifecycle = new Lifecycle({ ...platform, resources, onFatal })
  const disk = new DiskCounts()
  let server: NodeServer
  let features: Features
  try {
    server = new NodeServer({
      ...platform,
      transport,
      store: resources.store,
      disk: meteredDisk(openFiles(logDirectory(checked.data)), realClock, disk),
      boot: machineBoot(),
      random: systemRandom(),
      limits,
      seeds: checked.seeds,
      formation: listenMs === undefined ? checked.formation : { ...checked.formation, listenMs },
      http: http === undefined ? '' : announcedHttp(http.url, transport.addresses()),
      zone: checked.zone,
      machine,
      slowMs: checked.slowMs,
      access: await openAccess(checked, resources.privateKey),
      onRemoved: (reason) => lifecycle.stopAfterRemoval(reason),
      fatal: (fault, exitCode) => lifecycle.fail(fault, exitCode)
    })
    withDiskFault(`initialize ${checked.data}`, () => markDataDirectory(checked.data))
    features = addFeatures(server, loadRedis)
    server.start()
  } catch (error) {
    await lifecycle.abort()
    throw error
  }
  lifecycle.attach(server)
  logOpened(server, options, logger)
  serveListeners(server, resources, { checked, features, disk, logger, machineMetrics, lifecycle })
  return handleOf(server, resources, lifecycle)
}

interface ServeDeps extends Pick<Backend, 'machineMetrics'> {
  readonly checked: CheckedOptions
  readonly features: Features
  readonly lifecycle: Lifecycle
  readonly disk: DiskCounts
  readonly logger: Logger
}

function serveListeners(server: NodeServer, resources: OpenedNode, deps: ServeDeps): void {
  const { checked, features, disk, logger, machineMetrics } = deps
  const { transport, http, redis } = resources
  const metrics = (): string =>
    renderMetrics(server, resources, disk, logger) +
    metricsText(REDIS_DATABASE_METRICS, features.redis)
  const backend = {
    ...createHttpBackend(server, metrics, machineMetrics),
    inspection: features.inspection.deps
  }
  http?.serve(backend)
  resources.s3?.serve(backend)
  deps.lifecycle.onStopping(scheduleFileCollection(backend, logger))
  if (redis !== undefined) {
    const announced = announcedHttp(redis.url, transport.addresses())
    const hasToken = checked.httpToken !== undefined
    serveRedis(redis, server, { feature: features.redis, announced, hasToken, logger })
  }
}

function handleOf(
  server: NodeServer,
  { transport, http, redis, s3 }: OpenedNode,
  lifecycle: Lifecycle
): RunningNode {
  const p2p = transport.addresses()[0] ?? `/p2p/${transport.self}`
  const { ready } = lifecycle
  return {
    server,
    http: http?.url,
    redis: redis?.url,
    s3: s3?.url,
    p2p,
    ready,
    metrics: http?.metrics,
    stop: () => lifecycle.stop()
  }
}

/** Validates the options and creates the data directory. */
async function prepareStart(options: NodeOptions, logger: Logger): Promise<CheckedOptions> {
  const checked = { ...checkOptions(options), data: cleanDataPath(options.data, logger) }
  for (const seed of checked.seeds) checkDialable('seed', seed)
  for (const address of checked.announce) checkDialable('announce', address)
  await loadHash()
  checkDataDirectory(checked.data)
  createDataDirectory(checked.data)
  return checked
}

function logOpened(
  { membership, services }: NodeServer,
  options: NodeOptions,
  logger: Logger
): void {
  const { nodeId, clusterId } = membership.identity
  const clusterField = clusterId === '' ? {} : { cluster: clusterId }
  logger.log('info', 'data directory opened', {
    node: nodeId,
    ...clusterField,
    logBytes: services.log.bytes
  })
  if (clusterId === '' && options.bootstrap !== true && (options.seeds ?? []).length === 0) {
    const advice = 'use --seed to join a cluster, or --bootstrap to form one'
    logger.log('warn', 'node belongs to no cluster', { advice })
  }
  const settings = membership.map?.settings
  if (settings !== undefined) logIgnoredSettings(options, settings, logger)
}

function logIgnoredSettings(options: NodeOptions, settings: ClusterSettings, logger: Logger): void {
  const ignored = (['partitions', 'replicas'] as const).filter((name) => {
    return options[name] !== undefined && options[name] !== settings[name]
  })
  if (ignored.length === 0) return
  const fields = Object.fromEntries(ignored.map((name) => [name, settings[name]]))
  const advice = `${ignored.join(' and ')} can be given only for a new cluster`
  logger.log('warn', 'settings ignored', { ...fields, advice })
}

/** Validates `address` with libp2p, because `checkOptions` cannot validate a peer id. */
function checkDialable(name: string, address: string): void {
  if (!isDialable(address)) throw new InvalidOptions(invalidAddressMessage(name, address))
}

export function createHttpBackend(
  server: NodeServer,
  metrics: () => string,
  machineMetrics?: Backend['machineMetrics']
): Backend {
  const context = createLocalContext(server)
  const { locks } = context
  return {
    access: server.access,
    nodeId: server.membership.identity.nodeId,
    output: server.output,
    call: server.call,
    transact: (request, call, done) => runTransaction(context, request, call, done),
    lock: (request, call, done) => locks.acquire(request, call, done),
    watch: (request, onChanges) => {
      return new Watcher(
        context,
        { ...request, preferredNode: server.localTransport.self },
        onChanges
      )
    },
    writeFenced: (change, call, done) => writeFenced(context, change, call, done),
    onStopping: () => locks.end(STOPPING, () => {}),
    isShedding: () => server.localClient.isShedding,
    shedMs: (kind, key) => server.requestLog.shedMs(server.localClient, kind, key),
    view: () => server.view(),
    map: () => server.membership.map,
    updateMap: (map) => server.maps.learn(map),
    clusterId: () => server.membership.map?.clusterId ?? '',
    time: () => server.time.now(),
    notReadyReasons: () => readinessProblems(server),
    metrics,
    machineMetrics
  }
}

function renderMetrics(
  server: NodeServer,
  { transport, certificates, redis }: OpenedNode,
  disk: DiskCounts,
  { linesDropped: logLinesDropped = 0 }: Logger
): string {
  const traffic = transport.traffic()
  const text = metricsText(NODE_METRICS, { server, traffic, disk, logLinesDropped, certificates })
  return redis === undefined ? text : text + metricsText(redis.metrics, redis.stats)
}

const logDirectory = (data: string): string => path.join(data, 'log')

/** Opens the store, the transport and the listeners. If one fails, closes the others. */
async function openResources(
  checked: CheckedOptions,
  limits: NodeLimits,
  logger: Logger
): Promise<OpenedNode> {
  const certificates = await openCertificates(checked, logger)
  const store = await openStore(checked.data, { ...limits, logger })
  let transport: Libp2pTransport | undefined
  let redis: RedisListener | undefined
  let s3: S3Server | undefined
  try {
    const privateKey = await loadNodeKey(path.join(checked.data, KEY_FILE))
    const { listen, announce, clusterKey, oldClusterKey } = checked
    transport = await awaitListening(
      listen.join(', '),
      openLibp2p({ privateKey, listen, announce, clusterKey, oldClusterKey, role: 'node' })
    )
    for (const { address, message } of transport.listenFailures) {
      logger.log('warn', 'cannot listen on an address', { address, reason: message })
    }
    if (checked.redis !== undefined) {
      const opening = openRedisListener({ address: checked.redis, certificates, logger })
      redis = await awaitListening(`${checked.redis.host}:${checked.redis.port}`, opening)
    }
    if (checked.s3 !== undefined) {
      const opening = openS3({ ...checked.s3, certificates, logger })
      s3 = await awaitListening(`${checked.s3.host}:${checked.s3.port}`, opening)
    }
    const { http: address, httpToken: token, ui } = checked
    if (address === undefined)
      return { store, privateKey, transport, http: undefined, redis, s3, certificates }
    const http = await awaitListening(
      `${address.host}:${address.port}`,
      startHttpServer({ address, token, certificates, ui, logger })
    )
    return { store, privateKey, transport, http, redis, s3, certificates }
  } catch (error) {
    await Promise.all([redis?.stop(0), s3?.stop(0)])
    if (transport !== undefined) await stopTransport(transport)
    await closeStore(store)
    throw error
  }
}

async function openCertificates(
  { tls }: CheckedOptions,
  logger: Logger
): Promise<Certificates | undefined> {
  try {
    return tls && (await Certificates.open(tls, logger))
  } catch (cause) {
    if (!(cause instanceof InvalidCertificate)) throw cause
    const ErrorClass = errorCode(cause.cause) === 'ENOENT' ? TemporaryFailure : InvalidOptions
    throw new ErrorClass(cause.message, { cause })
  }
}

type StoreOptions = NodeLimits & { readonly logger: Logger }

async function openStore(data: string, limits: StoreOptions): Promise<StateStore> {
  const release = claimDataDirectory(data)
  try {
    const store = await openWithReserve(data, limits)
    const close = (done: () => void): void => {
      store.close(() => {
        release()
        done()
      })
    }
    return { ...store, close }
  } catch (error) {
    release()
    throw error
  }
}

/**
 * Opens LevelDB. If the disk is full, frees all of the node's reserved disk space and retries once.
 */
async function openWithReserve(data: string, limits: StoreOptions): Promise<StateStore> {
  const files = openFiles(logDirectory(data))
  releaseToStart(files, limits.diskReserveBytes)
  const directory = path.join(data, 'state')
  try {
    return await openVerifiedLevel(directory, limits)
  } catch (error) {
    if (!isOutOfSpace(error) || !releaseAll(files)) throw error
    return openVerifiedLevel(directory, limits)
  }
}

function createDataDirectory(directory: string): void {
  try {
    makeDirectory(directory)
    hideFromGit(directory)
  } catch (cause) {
    const reason = errorMessage(cause)
    const message = `data: cannot create ${directory}: ${reason}`
    const fault = new DiskFault(message, { cause })
    if (isTemporaryFault(fault) || isOutOfSpace(fault)) throw fault
    throw new InvalidOptions(message, { cause })
  }
}

/**
 * Awaits `opening`. Its error becomes InvalidOptions if permission was denied, and otherwise
 * TemporaryFailure.
 */
async function awaitListening<T>(address: string, opening: Promise<T>): Promise<T> {
  try {
    return await opening
  } catch (cause) {
    const error =
      cause instanceof ListenError ? cause : new ListenError([listenFailureOf(address, cause)])
    const isForbidden = error.failures.every(({ problem }) => problem === 'not-permitted')
    const ErrorClass = isForbidden ? InvalidOptions : TemporaryFailure
    throw new ErrorClass(error.message, { cause: error })
  }
}

/** Generates the private key on the first start and makes it durable before it is used. */
async function loadNodeKey(file: string): Promise<Uint8Array> {
  if (!fs.existsSync(file)) {
    const fresh = await generateIdentity()
    withDiskFault(`write ${file}`, () => {
      fs.writeFileSync(`${file}~`, fresh, { mode: 0o600, flush: true })
      fs.renameSync(`${file}~`, file)
      syncDirectoryNow(path.dirname(file))
    })
  }
  const key = withDiskFault(`read ${file}`, () => fs.readFileSync(file))
  try {
    peerIdOf(key)
  } catch (cause) {
    throw new UnusableData(`${file} is damaged: restore it, or start with an empty directory`, {
      cause
    })
  }
  return key
}

function withDiskFault<T>(action: string, run: () => T): T {
  try {
    return run()
  } catch (cause) {
    const reason = errorMessage(cause)
    throw new DiskFault(`cannot ${action}: ${reason}`, { cause })
  }
}

/**
 * Returns the URL to announce for a listener. A wildcard host is replaced by a host from the
 * multiaddrs in `addresses`; the result is empty if they contain no usable host.
 */
export function announcedHttp(url: URL, addresses: readonly string[]): string {
  if (!WILDCARD_HOSTS.has(url.hostname))
    return url.protocol.startsWith('http') ? url.origin : url.href
  const hosts = addresses.flatMap((address) => hostIn(address) ?? [])
  const host = hosts.find((candidate) => !isLoopback(candidate)) ?? hosts[0]
  if (host === undefined) return ''
  return `${url.protocol}//${host}:${url.port || (url.protocol === 'https:' ? 443 : 80)}`
}

function hostIn(address: string): string | undefined {
  const [, kind, host] = /^\/(ip4|ip6|dns|dns4|dns6)\/([^/]+)/.exec(address) ?? []
  if (host === undefined) return undefined
  const urlHost = kind === 'ip6' ? `[${host}]` : host
  return WILDCARD_HOSTS.has(urlHost) ? undefined : urlHost
}
