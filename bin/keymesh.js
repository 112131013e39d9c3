#!/usr/bin/env node
// Plain JavaScript without recent syntax, so that an old Node.js can print the version error.

const main = new URL('../dist/cli/run-bundle.js', import.meta.url)
const [major, minor] = process.versions.node.split('.').map(Number)
if (major < 22 || (major === 22 && minor < 12)) {
  fail(`keymesh needs Node.js 22.12 or newer; this is ${process.versions.node}`)
} else if (!process.getBuiltinModule('node:fs').existsSync(main)) {
  fail('keymesh is not built yet: run `npm run build`')
} else {
  // While its modules load, a node has nothing to shut down. start.ts replaces these listeners.
  const isNode = ['start', 'dev'].includes(process.argv[2])
  const exit = () => process.exit(0)
  if (isNode) process.on('SIGTERM', exit).on('SIGINT', exit)
  if (isNode) enlargeThreadPool()
  // Node.js resets the SIGHUP disposition that `nohup` has set.
  const { ignoresHangUp, nodeIgnoresHangUp } = await import(new URL('hang-up.js', main).href)
  if (isNode ? nodeIgnoresHangUp() : ignoresHangUp()) process.on('SIGHUP', () => {})
  else if (isNode) process.on('SIGHUP', exit)
  await import(main.href)
}

// Reads that miss the page cache wait in libuv's thread pool, which has only four threads by
// default. But `ulimit -d` counts 8 MiB for the stack of each, which a small limit cannot spare.
// The pool starts with the first import, so this cannot use a module.
function enlargeThreadPool() {
  const { existsSync, readFileSync } = process.getBuiltinModule('node:fs')
  const limits = existsSync('/proc/self/limits') ? readFileSync('/proc/self/limits', 'utf8') : ''
  const dataLimit = /^Max data size +(\d+)/m.exec(limits)
  const hasRoom = dataLimit === null || Number(dataLimit[1]) >= 2 * 1024 ** 3
  if (hasRoom && !process.env.UV_THREADPOOL_SIZE) process.env.UV_THREADPOOL_SIZE = '16'
}

function fail(reason) {
  process.stderr.write(`${reason}\n`)
  process.exitCode = 2
}
