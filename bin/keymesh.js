#!/usr/bin/env node
// Plain JavaScript without recent syntax, so that an old Node.js can print the version error. It is
// CommonJS, because loading a module can start the thread pool (see enlargeThreadPool).

const fs = require('node:fs')
const { pathToFileURL } = require('node:url')

const main = new URL('../dist/cli/run-bundle.js', pathToFileURL(__filename))
if (Number.parseInt(process.versions.node, 10) < 26) {
  fail(`keymesh needs Node.js 26 or newer; this is ${process.versions.node}`)
} else if (!fs.existsSync(main)) {
  fail('keymesh is not built yet: run `npm run build`')
} else {
  // Node.js would exit with 0 if a command waited for something that can no longer happen.
  const unfinished = () => {
    process.exitCode = 13
  }
  process.once('beforeExit', unfinished)
  void run().then(() => process.off('beforeExit', unfinished))
}

async function run() {
  // While its modules load, a node has nothing to shut down. start.ts replaces these listeners.
  const isNode = ['start', 'dev'].includes(process.argv[2])
  const exit = () => process.exit(0)
  if (isNode) process.on('SIGTERM', exit).on('SIGINT', exit)
  if (isNode) enlargeThreadPool()
  if (isNode) nameProcess()
  // Node.js resets the SIGHUP disposition that `nohup` has set.
  const { ignoresHangUp, nodeIgnoresHangUp } = await import(new URL('hang-up.js', main).href)
  if (isNode ? nodeIgnoresHangUp() : ignoresHangUp()) process.on('SIGHUP', () => {})
  else if (isNode) process.on('SIGHUP', exit)
  await import(main.href)
}

// Reads that miss the page cache wait in libuv's thread pool, which has only four threads by
// default. But `ulimit -d` counts 8 MiB for the stack of each, which a small limit cannot spare.
// The pool reads its size at its first use, and the node believes the same variable.
function enlargeThreadPool() {
  const hasProc = fs.existsSync('/proc/self/limits')
  const limits = hasProc ? fs.readFileSync('/proc/self/limits', 'utf8') : ''
  const dataLimit = /^Max data size +(\d+)/m.exec(limits)
  const hasRoom = dataLimit === null || Number(dataLimit[1]) >= 2 * 1024 ** 3
  if (!hasRoom || process.env.UV_THREADPOOL_SIZE) return
  process.env.UV_THREADPOOL_SIZE = '16'
  if (!hasProc) return
  const threadCount = () => fs.readdirSync('/proc/self/task').length
  const before = threadCount()
  fs.access(__filename, () => {})
  // A preloaded module has started the pool with its default size.
  if (threadCount() - before < 8) delete process.env.UV_THREADPOOL_SIZE
}

// Node.js names its process `MainThread`. Setting `process.title` would also hide the arguments
// from `ps`. The name is only for display, so a /proc that refuses the write is no error.
function nameProcess() {
  fs.readFile('/proc/self/comm', 'utf8', (_, name = '') => {
    if (name.includes('MainThread')) fs.writeFile('/proc/self/comm', 'keymesh', () => {})
  })
}

function fail(reason) {
  process.stderr.write(`${reason}\n`)
  process.exitCode = 2
}
