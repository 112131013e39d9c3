import { once } from 'node:events'
import fs from 'node:fs'
import { connect, Socket } from 'node:net'
import os from 'node:os'
import process from 'node:process'
import { createInterface } from 'node:readline'
import { isMainThread } from 'node:worker_threads'
import type { Speed } from './emulator.ts'
import { ScaledClock } from './scaled-clock.ts'
import { type Thread, Throttle } from './throttle.ts'

// Puts the process that imports it under the control of an `Emulator`. It replaces functions of
// Node.js only, so that it works with any commit of KeyMesh.

const realNow = performance.now.bind(performance)
const realIdleTime = (): number => performance.eventLoopUtilization().idle
const realSetTimeout = setTimeout
const DELAY_MS_MAX = 0x7fff_ffff
const neverNotified = new Int32Array(new SharedArrayBuffer(4))

const mainThread: Thread = {
  times() {
    // This makes the kernel update the thread's CPU time, which otherwise advances once per tick.
    process.cpuUsage()
    const { user, system } = process.threadCpuUsage()
    return { now: realNow(), cpu: (user + system) / 1_000, idle: realIdleTime() }
  },
  block: (ms) => void Atomics.wait(neverNotified, 0, 0, ms)
}

const clock = new ScaledClock()
const idleTime = new ScaledClock()
let slowdown = 1
let throttle: Throttle | undefined

if (isMainThread) {
  const parameters = new URL(import.meta.url).searchParams
  slowClocks()
  keepIdleSockets()
  if (parameters.get('slowed') === 'machine') {
    slowProcessor()
    slowDisk(Number(parameters.get('syncMs')))
  }
  await followEmulator(Number(parameters.get('port')))
}

async function followEmulator(port: number): Promise<void> {
  const socket = connect(port, '127.0.0.1')
  createInterface(socket).on('line', (line) => {
    const speed = JSON.parse(line) as Speed
    slowdown = speed.slowdown
    const rate = speed.isPaused ? 0 : 1 / slowdown
    clock.setRate(rate, realNow())
    idleTime.setRate(rate, realIdleTime())
    throttle = new Throttle(mainThread, slowdown)
    socket.write('\n')
  })
  await once(socket, 'connect')
  socket.unref()
}

/**
 * Covers the sources of `realClock`, `realTimers` and `eventLoopBusyMs`. Other timers keep running
 * in real time.
 */
function slowClocks(): void {
  const wallAtStart = Date.now() - realNow()
  const uptimeAtStart = os.uptime() - realNow() / 1_000
  const now = (): number => clock.at(realNow())
  performance.now = now
  Object.defineProperty(performance.nodeTiming, 'idleTime', {
    get: () => idleTime.at(realIdleTime())
  })
  Date.now = () => Math.floor(wallAtStart + now())
  os.uptime = () => uptimeAtStart + now() / 1_000
  globalThis.setTimeout = new Proxy(setTimeout, {
    apply: (real, _, [run, ms = 1, ...args]) =>
      real(run, Math.min(DELAY_MS_MAX, Math.max(1, ms) * slowdown), ...args)
  })
}

/**
 * Socket timeouts run in real time, so libp2p would close all links after a pause of two minutes.
 */
function keepIdleSockets(): void {
  Socket.prototype.setTimeout = function (this: Socket): Socket {
    return this
  }
}

/** Waits before each write to a socket and after each turn, so that no result is seen early. */
function slowProcessor(): void {
  const sockets = Socket.prototype as Required<Socket>
  sockets._write = throttled(sockets._write)
  sockets._writev = throttled(sockets._writev)
  globalThis.setImmediate = new Proxy(setImmediate, {
    apply: (real, _, [run, ...args]) =>
      real(() => {
        run(...args)
        throttle?.wait()
      })
  })
}

function throttled<Args extends unknown[]>(write: (...args: Args) => void) {
  return function (this: Socket, ...args: Args): void {
    throttle?.wait()
    write.apply(this, args)
  }
}

/** The real sync accounts for one `syncMs` of the slower one. */
function slowDisk(syncMs: number): void {
  fs.fdatasync = new Proxy(fs.fdatasync, {
    apply(real, _, [file, done]) {
      throttle?.wait()
      const delayMs = Math.round((slowdown - 1) * syncMs)
      real(file, delayMs === 0 ? done : (error) => realSetTimeout(done, delayMs, error))
    }
  })
}
