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
  // Reads that miss the page cache wait in libuv's thread pool, which has only four by default.
  if (isNode && !process.env.UV_THREADPOOL_SIZE) process.env.UV_THREADPOOL_SIZE = '16'
  // Node.js resets the SIGHUP disposition that `nohup` has set.
  const { ignoresHangUp, nodeIgnoresHangUp } = await import(new URL('hang-up.js', main).href)
  if (isNode ? nodeIgnoresHangUp() : ignoresHangUp()) process.on('SIGHUP', () => {})
  else if (isNode) process.on('SIGHUP', exit)
  await import(main.href)
}

function fail(reason) {
  process.stderr.write(`${reason}\n`)
  process.exitCode = 2
}
