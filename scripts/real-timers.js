// In the library and the packages that it bundles, these exports replace the globals of the same
// names. Fake timers of a test runner would stop the requests and lock renewals of a client, while
// the time of its cluster goes on.

/**
 * Reads a property once, when the library is imported. The fakes of Jest, Vitest and Sinon may be
 * installed by then, but their `clock` has the originals.
 */
function original(name, owner = globalThis) {
  return owner?.[name]?.clock?.[`_${name}`] ?? owner?.[name]
}

export const setTimeout = original('setTimeout')
export const clearTimeout = original('clearTimeout')
export const setInterval = original('setInterval')
export const clearInterval = original('clearInterval')
export const setImmediate = original('setImmediate')
export const clearImmediate = original('clearImmediate')
export const queueMicrotask = original('queueMicrotask')
export const performance = original('performance')
// No destructuring: esbuild makes it an assignment, whose effect on an export Turbopack overlooks.
const now = original('Date').now
const nextTick = original('nextTick', original('process'))

export { nextTick as 'process.nextTick', now as 'Date.now' }
