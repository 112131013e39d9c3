/** Reports a bug in KeyMesh itself. Callers must not recover from it: the process exits. */
export class AssertionError extends Error {
  override readonly name = 'AssertionError'
}

/** Checks an internal invariant. Never use it to validate input. */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new AssertionError(message)
}

/** Replaces `assert` on hot paths, where formatting a message for every call would be costly. */
export function panic(message: string): never {
  throw new AssertionError(message)
}

/** Makes the compiler check that a `switch` is exhaustive. */
export function unreachable(value: never): never {
  throw new AssertionError(`unreachable: ${JSON.stringify(value)}`)
}
