import process from 'node:process'
import { isatty } from 'node:tty'
import { conditionOf } from '../../base/platform/disk.ts'
import { errorMessage } from '../../base/platform/errors.ts'
import type { Logger, LogLevel } from '../../base/platform/logger.ts'
import { memoryLimit } from '../../base/platform/memory-limit.ts'
import { withoutSecrets } from '../../base/protocol/keys/redaction.ts'
import { OTHERS } from '../../core/storage/disk/permissions.ts'
import { mapListeners, urlText } from '../../node/listener-urls.ts'
import type { NodeOptions } from '../../node/options.ts'
import { needsOperator, retryWhileTemporary, StartInterrupted } from '../../node/start-retries.ts'
import { nodeIgnoresHangUp } from '../hang-up.ts'
import {
  disablePretenuring,
  keepHeapSmall,
  letHeapGrow,
  limitYoungGeneration,
  postponeTurboFan
} from '../heap.ts'
import { sinkFor } from '../log-sink.ts'
import { printMessage } from '../output.ts'
import { stderrLogger } from './logger.ts'
import { consoleHint, joinHint, readyHint, type StartedNode } from './next-steps.ts'

/** If a graceful shutdown takes longer, the process exits with code 1. */
const STOP_MS_MAX = 10_000

interface StartOptions<N> {
  /** Returns the node's options. If it throws because a file is missing, the call is retried. */
  readonly readNode: () => NodeOptions
  readonly logLevel: LogLevel
  /** Added to every log line. */
  readonly logFields?: object
  /** How long to retry a start that fails for a temporary reason. */
  readonly timeoutMs: number
  readonly warmsUp: boolean
  /**
   * Starts the node. `stopping` is aborted as soon as the process receives a stop signal. See
   * `startReopening` for `onReopened`.
   */
  readonly open: (
    options: NodeOptions,
    stopping: AbortSignal,
    onReopened: (node: N) => void
  ) => Promise<N>
  /** Replaces the default `ready: …` line. */
  readonly printReady?: (node: N, options: NodeOptions) => void
  /** Whether a start-up error is printed as JSON on standard output. */
  readonly json?: boolean
}

/** `keymesh start`: runs a node until a signal or a fault ends the process. */
export async function start<N extends StartedNode>(startOptions: StartOptions<N>): Promise<void> {
  const { readNode, logLevel, timeoutMs, open, json = false } = startOptions
  try {
    const logger = stderrLogger(logLevel, startOptions.logFields)
    exitOnUncaughtException(logger)
    logWarnings(logger)
    // For LevelDB's files, in case the node may not change the mode of their directory.
    process.umask(OTHERS)
    const stopping = new AbortController()
    const { signal } = stopping
    const wait = { logger, signal, deadline: performance.now() + timeoutMs }
    const openNode = async (): Promise<N> => {
      const options = {
        ...(await retryWhileTemporary(readNode, wait)),
        logger,
        onFatal: exitOnFatal
      }
      const onOpened = (node: N): void => announce(node, options, startOptions.printReady)
      const node = await retryWhileTemporary(() => open(options, signal, onOpened), wait)
      onOpened(node)
      return node
    }
    // Start in a microtask, so that `stopOnSignals` installs its handlers first.
    const starting = Promise.resolve().then(openNode)
    stopOnSignals(starting, stopping, logger)
    limitYoungGeneration()
    const node = await starting
    letHeapGrow(memoryLimit())
    keepHeapSmall(memoryLimit())
    disablePretenuring()
    postponeTurboFan()
    if (startOptions.warmsUp) void warmUpNode(node, logger, signal)
  } catch (error) {
    exitWithError(error, json)
  }
}

/** Says where the node listens, and later that it is ready. */
function announce<N extends StartedNode>(
  node: N,
  options: NodeOptions & { readonly logger: Logger },
  onReady: StartOptions<N>['printReady'] = printReady
): void {
  const { logger } = options
  const urls = mapListeners(node.urls, urlText)
  logger.log('info', 'listening', { p2p: node.p2p, ...urls, http: urls.http ?? 'off' })
  if (isatty(1)) sinkFor(1).write(joinHint(node, options))
  node.ready.then(
    () => onReady(node, options),
    (reason: Error) =>
      logger.log('debug', 'node stopped before it was ready', { reason: reason.message })
  )
}

/**
 * Warms up the JIT compiler. A new node does so while it waits for its cluster. An existing member
 * first waits until it is ready.
 */
async function warmUpNode({ server, ready }: StartedNode, logger: Logger, signal: AbortSignal) {
  if (server === undefined) return
  if (server.membership.isMember) await Promise.allSettled([ready])
  const { warmUp } = await import('../warm-up/warm-up.ts')
  const { incoming, snapshots } = server.services
  const realWork = (): number =>
    server.requestLog.finished +
    server.nodeReplicas.counts.commandsApplied +
    (incoming.counts.receivedBytes + snapshots.counts.sentBytes) / 1024
  await warmUp({ logger, signal, realWork })
}

/** Scripts parse the `ready:` line, so hints are printed only on a terminal. */
function printReady(node: StartedNode, options: NodeOptions): void {
  sinkFor(1).write(`ready: http=${node.urls.http?.origin ?? 'off'} p2p=${node.p2p}\n`)
  options.logger?.log('info', 'ready')
  if (isatty(2) && options.ui !== false) sinkFor(2).write(consoleHint(node))
  if (isatty(1)) sinkFor(1).write(readyHint(node, options))
}

/** Prints the error without a stack. Exits with 1 if a restart may help, otherwise with 2. */
export function exitWithError(error: unknown, json = false): never {
  if (error instanceof StartInterrupted) process.exit(0)
  const advice = conditionOf(error) === 'unwritable' ? accessAdvice() : ''
  const message = withoutSecrets(errorMessage(error)) + advice
  const retryable = !needsOperator(error)
  if (json) {
    const code = retryable ? 'unavailable' : 'invalid_argument'
    const failure = { error: { code, message, outcome: 'not_applied', retryable } }
    sinkFor(1).write(`${JSON.stringify(failure)}\n`)
  } else printMessage(message, 'fatal')
  process.exit(retryable ? 1 : 2)
}

function accessAdvice(): string {
  const user = process.getuid === undefined ? "the node's user" : `user ${process.getuid()}`
  const advice = `; check that ${user} has access to this path and the directories above it`
  // systemd sets this variable.
  if (process.env.INVOCATION_ID === undefined) return advice
  return `${advice}. The unit can write only to its state directory and its ReadWritePaths`
}

/**
 * Exits after a fault that the node has already logged. With exit code 2, also prints the fault,
 * because an operator must act.
 */
function exitOnFatal(fault: Error, exitCode: 1 | 2): never {
  if (exitCode === 2) printMessage(fault.message, 'fatal')
  process.exit(exitCode)
}

/** Logs an uncaught exception and exits, because the state in memory can no longer be trusted. */
function exitOnUncaughtException(logger: Logger): void {
  process.on('uncaughtException', (error: Error) => {
    logger.log('fatal', 'fault', { reason: error.message, stack: error.stack })
    process.exit(1)
  })
}

/** Logs Node.js warnings. The default handler would block if standard error is not being read. */
function logWarnings(logger: Logger): void {
  process.removeAllListeners('warning')
  process.on('warning', ({ name, message }) => {
    logger.log('warn', 'Node.js warning', { name, reason: message })
  })
}

/** Stops the node on a signal. If the node is still opening, waits for that to finish first. */
function stopOnSignals(
  starting: Promise<StartedNode>,
  waiting: AbortController,
  logger: Logger
): void {
  const stop = (signal: string): void => {
    // Ignore repeats. SIGINT may come both from the terminal and from the parent process.
    if (waiting.signal.aborted) return
    logger.log('info', 'stopping', { signal })
    waiting.abort()
    const stopTimer = setTimeout(() => {
      logger.log('error', 'shutdown timed out', { afterMs: STOP_MS_MAX })
      process.exit(1)
    }, STOP_MS_MAX)
    const stopped = starting.then((node) => node.stop())
    stopped.then(() => {
      clearTimeout(stopTimer)
      logger.log('info', 'stopped')
      process.exit(0)
    }, exitWithError)
  }
  for (const signal of ['SIGTERM', 'SIGINT', ...(nodeIgnoresHangUp() ? [] : ['SIGHUP'])]) {
    // Replace the listeners of bin/keymesh.js, which exit immediately. Add the new listener first,
    // because Node.js drops a pending signal when its last listener is removed.
    const earlyListeners = process.listeners(signal as 'SIGTERM')
    process.on(signal, stop)
    for (const listener of earlyListeners) process.off(signal, listener)
  }
}
