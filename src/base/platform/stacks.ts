/** The library's own frames would fill V8's default limit of 10 before the caller is reached. */
const OWN_FRAMES_MAX = 30

/** Has no effect if the runtime has no such limit, or if Error is frozen. */
export function setStackLimit(frames: number): void {
  if (typeof Error.stackTraceLimit === 'number') Reflect.set(Error, 'stackTraceLimit', frames)
}

/** Returns the previous limit, which the caller must restore. Disabled traces stay disabled. */
export function extendStackLimit(): number {
  const limit = Error.stackTraceLimit
  if (limit > 0) setStackLimit(limit + OWN_FRAMES_MAX)
  return limit
}

/** Calls `make` with stack traces turned off. */
export function withoutStack<T>(make: () => T): T {
  const limit = Error.stackTraceLimit
  setStackLimit(0)
  try {
    return make()
  } finally {
    setStackLimit(limit)
  }
}

/** Appends those frames of the current stack that the stack of `error` lacks. */
export function appendCurrentStack(error: Error): void {
  const limit = extendStackLimit()
  const current = new Error()
  setStackLimit(limit)
  if (typeof error.stack !== 'string' || typeof current.stack !== 'string') return
  const known = new Set(error.stack.split('\n'))
  // Skip the heading and the frame of this function.
  const frames = current.stack.split('\n').slice(2)
  Reflect.set(error, 'stack', [error.stack, ...frames.filter((one) => !known.has(one))].join('\n'))
}
