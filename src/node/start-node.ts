import { loadCrcAddon } from '../base/platform/crc32.ts'
import { errorCode, errorMessage } from '../base/platform/errors.ts'
import { type Logger, silentLogger } from '../base/platform/logger.ts'
import { memoryLimit } from '../base/platform/memory-limit.ts'
import {
  cpuMs,
  eventLoopBusyMs,
  measureThread,
  residentBytes
} from '../base/platform/process-usage.ts'
import { machineBoot, realClock, realTimers, systemRandom } from '../base/platform/system.ts'
import type { ClusterSettings } from '../base/protocol/cluster/map.ts'
import { loadHash } from '../base/protocol/keys/partitioning.ts'
import { type Libp2pTransport, openLibp2p } from '../base/transport/mesh/libp2p.ts'
import { isDialable } from '../base/transport/mesh/libp2p-host.ts'
import { InvalidCertificate } from '../base/transport/tls/certificate-files.ts'
import { Certificates } from '../base/transport/tls/certificates.ts'
import { limitsForDisk, limitsForMemory, type NodeLimits } from '../core/runtime/limits.ts'
import type { FormationOptions } from '../core/runtime/ports.ts'
import { NODE_METRICS } from '../core/server/metrics/node.ts'
import { NodeServer } from '../core/server/node.ts'
import { DiskCounts, meteredDisk } from '../core/storage/disk/disk-metrics.ts'
import { attempt } from '../core/storage/disk/file-errors.ts'
import { spaceUnder } from '../core/storage/disk/files.ts'
import { StoreDamaged, StoreNeedsRestart } from '../core/storage/errors.ts'
import { loadLevel } from '../core/storage/leveldb/database/addon.ts'
import type { Backend } from '../interfaces/backend/backend.ts'
import { createBackend } from '../interfaces/backend/node-backend.ts'
import { metricsText } from '../interfaces/http/metrics.ts'
import type { NodeProcess } from '../interfaces/inspection/ports.ts'
import { MEASURED_QUEUES_MAX, QUEUE_METRICS } from '../interfaces/queues/metrics.ts'
import { type LoadRedis, REDIS_DATABASE_METRICS } from '../interfaces/redis/feature.ts'
import { awaitListening } from './await-listening.ts'
import { linkSocketLimit } from './connection-limits.ts'
import { checkDataDirectory, cleanDataPath, markDataDirectory } from './data-directory.ts'
import { addFeatures, type Features } from './features.ts'
import { scheduleFileCollection, unusedKeyDeletion } from './file-collection.ts'
import { correctNodeFiles } from './file-correction.ts'
import { closeStore, Lifecycle, type NodeResources, stopTransport } from './lifecycle.ts'
import {
  announcedUrl,
  LISTENER_NAMES,
  type ListenerName,
  mapListeners,
  type PerListener,
  urlText
} from './listener-urls.ts'
import {
  LISTENERS,
  type Listener,
  type ListenerDeps,
  type Listeners,
  type OpenListener,
  scrapeProcess
} from './listeners.ts'
import { openAccess } from './open-access.ts'
import {
  createDataDirectory,
  diagnose,
  loadNodeKey,
  nodeKeyFile,
  type OpenedStore,
  openStore
} from './open-storage.ts'
import {
  type CheckedOptions,
  checkOptions,
  InvalidOptions,
  invalidAddressMessage,
  type NodeOptions,
  TemporaryFailure
} from './options.ts'

/** The smallest supported disk. From this size on, the reserve covers the largest compaction. */
const DISK_BYTES_MIN = 10 ** 9

export interface RunningNode {
  readonly server: NodeServer
  readonly urls: PerListener<URL>
  readonly p2p: string
  readonly ready: Promise<void>
  /** The Prometheus text of this process. */
  metrics(): Promise<string>
  stop(): Promise<void>
}

/** Options that only the `keymesh` command sets. */
interface InternalOptions extends Pick<Backend, 'machineMetrics'> {
  readonly formation?: Pick<FormationOptions, 'listenMs' | 'moves'>
  readonly machine?: string | undefined
}

interface OpenedNode extends NodeResources {
  readonly store: OpenedStore
  readonly privateKey: Uint8Array
  readonly transport: Libp2pTransport
  readonly listeners: Listeners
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
  const checked = await prepareStart(options, options.logger ?? silentLogger)
  try {
    return await openNode(options, checked, internal)
  } catch (error) {
    if (!(diagnose(checked.data, error) instanceof StoreNeedsRestart)) throw error
    return await openNode(options, checked, internal)
  }
}

async function openNode(options: NodeOptions, checked: CheckedOptions, internal: InternalOptions) {
  const { logger = silentLogger, onFatal = () => {} } = options
  const limits = limitsOf(checked, logger)
  const platform = { clock: realClock, timers: realTimers, logger, limits }
  const resources = await openResources(checked, limits, logger)
  const { transport, listeners, store } = resources
  const lifecycle = new Lifecycle({ ...platform, resources, onFatal, data: checked.data })
  const disk = new DiskCounts()
  let server: NodeServer
  let features: Features
  try {
    server = new NodeServer({
      ...platform,
      transport,
      store,
      valueDisk: store.valueDisk,
      origin: store.origin,
      disk: meteredDisk(store.logDisk, realClock, disk),
      keyFile: nodeKeyFile(checked.data, resources.privateKey),
      boot: machineBoot(),
      busyMs: eventLoopBusyMs,
      random: systemRandom(),
      seeds: checked.seeds,
      formation: { ...checked.formation, ...internal.formation },
      http: announcedUrl(listeners.get('http')?.url, transport.addresses()),
      zone: checked.zone,
      machine: internal.machine,
      slowMs: checked.slowMs,
      access: await openAccess(checked, resources),
      deleteUnusedKeys: unusedKeyDeletion(() => createBackend(server), logger, lifecycle.stopping),
      onRemoved: (reason) => lifecycle.stopAfterRemoval(reason),
      fatal: (fault, exitCode) => lifecycle.fail(fault, exitCode)
    })
    attempt(`initialize ${checked.data}`, () => markDataDirectory(checked.data))
    features = addFeatures(server, redisLoader(server, lifecycle), processOf(resources))
    server.start()
  } catch (error) {
    if (error instanceof StoreDamaged) store.verification?.revoke()
    await lifecycle.abort()
    throw error
  }
  lifecycle.attach(server)
  logOpened(server, options, logger)
  const metrics = (): string => renderMetrics({ server, features, disk, logger }, resources)
  const own = { inspection: features.inspection.deps, machineMetrics: internal.machineMetrics }
  const backend = { ...createBackend(server), ...own, metrics }
  for (const listener of listeners.values()) listener.serve(backend, features)
  lifecycle.stopping.addEventListener('abort', scheduleFileCollection(backend, logger))
  return handleOf(server, backend, resources, lifecycle)
}

function limitsOf({ data, redisScriptMs, scrubMs }: CheckedOptions, logger: Logger): NodeLimits {
  const { totalBytes } = spaceUnder(data)
  if (totalBytes < DISK_BYTES_MIN)
    logger.log('warn', 'disk is smaller than supported', { totalBytes, minBytes: DISK_BYTES_MIN })
  const limits = limitsForDisk(totalBytes, limitsForMemory(memoryLimit()))
  return { ...limits, redisScriptMsMax: redisScriptMs, scrubMs }
}

function processOf({ listeners, transport }: OpenedNode): NodeProcess {
  const urls = Array.from(listeners, ([name, { url }]) => [
    name,
    announcedUrl(url, transport.addresses()) || urlText(url)
  ])
  return { urls: Object.fromEntries(urls), cpuMs, residentBytes }
}

interface MetricsSources {
  readonly server: NodeServer
  readonly features: Features
  readonly disk: DiskCounts
  readonly logger: Logger
}

function renderMetrics(
  { server, features, disk, logger }: MetricsSources,
  { transport, certificates, listeners }: OpenedNode
): string {
  const source = { server, disk, certificates, logLinesDropped: logger.linesDropped ?? 0 }
  return [
    metricsText(NODE_METRICS, { ...source, traffic: transport.traffic() }),
    metricsText(QUEUE_METRICS, features.queues.statistics.report(MEASURED_QUEUES_MAX)),
    metricsText(REDIS_DATABASE_METRICS, features.redis),
    ...Array.from(listeners.values(), (listener) => listener.metrics?.() ?? '')
  ].join('')
}

function handleOf(
  server: NodeServer,
  backend: Backend,
  { transport, listeners }: OpenedNode,
  lifecycle: Lifecycle
): RunningNode {
  return {
    server,
    urls: mapListeners(Object.fromEntries(listeners), ({ url }: Listener) => url),
    p2p: transport.addresses()[0] ?? `/p2p/${transport.self}`,
    ready: lifecycle.ready,
    metrics: () => scrapeProcess(listeners, backend),
    stop: () => lifecycle.stop()
  }
}

/** A node that cannot load the code fails, so that others take over its Redis databases. */
function redisLoader(server: NodeServer, lifecycle: Lifecycle): LoadRedis {
  const load = async (onLoaded: Parameters<LoadRedis>[0]): Promise<void> => {
    const { RedisService } = await import('../interfaces/redis/service.ts')
    const { Threads } = await import('../interfaces/redis/long-calls/threads.ts')
    const workers = new Threads(server.deps.limits.redisThreadsMax)
    lifecycle.onEnded(() => workers.close())
    onLoaded((deps) => new RedisService(deps, { measure: measureThread, workers }))
  }
  const fail = (cause: unknown): void =>
    server.fail(new Error(`cannot load the Redis commands: ${errorMessage(cause)}`, { cause }))
  return (onLoaded) => void load(onLoaded).catch(fail)
}

/** Validates the options and creates the data directory. */
async function prepareStart(options: NodeOptions, logger: Logger): Promise<CheckedOptions> {
  const checked = { ...checkOptions(options), data: cleanDataPath(options.data, logger) }
  for (const seed of checked.seeds) checkDialable('seed', seed)
  for (const address of checked.announce) checkDialable('announce', address)
  await loadHash()
  await loadLevel()
  await loadCrcAddon().catch((error) =>
    logger.log('info', 'computing checksums without their addon', { error: errorMessage(error) })
  )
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

/** Opens the store, the transport and the listeners. If one fails, closes the others. */
async function openResources(
  checked: CheckedOptions,
  limits: NodeLimits,
  logger: Logger
): Promise<OpenedNode> {
  const certificates = await openCertificates(checked, logger)
  const store = await openStore(checked.data, { ...limits, logger })
  let transport: Libp2pTransport | undefined
  const listeners = new Map<ListenerName, Listener>()
  try {
    correctNodeFiles(checked.data, logger)
    const privateKey = await loadNodeKey(checked.data)
    const { listen, announce, clusterKey, oldClusterKey } = checked
    transport = await awaitListening(
      listen.join(', '),
      openLibp2p({
        privateKey,
        listen,
        announce,
        clusterKey,
        oldClusterKey,
        role: 'node',
        socketsMax: linkSocketLimit()
      })
    )
    for (const { address, message } of transport.listenFailures) {
      logger.log('warn', 'cannot listen on an address', { address, reason: message })
    }
    const addresses = transport.addresses.bind(transport)
    const deps = { options: checked, certificates, logger, addresses, listeners }
    for (const name of LISTENER_NAMES) {
      const listener = await openListener(name, deps)
      if (listener !== undefined) listeners.set(name, listener)
    }
    return { store, privateKey, transport, listeners, certificates }
  } catch (error) {
    await Promise.all(Array.from(listeners.values(), (listener) => listener.stop(0)))
    if (transport !== undefined) await stopTransport(transport)
    await closeStore(store)
    throw error
  }
}

function openListener<N extends ListenerName>(
  name: N,
  deps: ListenerDeps
): Promise<Listener> | undefined {
  const address = deps.options[name]
  const open: OpenListener<N> = LISTENERS[name]
  return address && awaitListening(`${address.host}:${address.port}`, open(address, deps))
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
