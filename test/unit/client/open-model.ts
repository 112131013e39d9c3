import { failure } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { openKeyMesh } from '../../../src/client/keymesh.ts'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import { ModelStore } from './model-store.ts'

const STEPS_MAX = 100_000

export interface Fixture {
  readonly store: ModelStore
  readonly kv: KeyMesh
  /** Advances virtual time until `call` settles. */
  readonly settle: <T>(call: Promise<T>) => Promise<T>
}

/** Opens a client on a ModelStore. */
export function open(): Fixture {
  const store = new ModelStore('api')
  const { clock, timers, random } = store
  let isClosed = false
  const call: ModelStore['call'] = (operation, options, done) => {
    if (!isClosed) return store.call(operation, options, done)
    done({ ok: false, failure: failure('closed', 'the client is closed') })
    return () => {}
  }
  const close = (done: () => void): void => {
    isClosed = true
    done()
  }
  store.context = createCallContext({ call, clock, timers, random })
  const kv = openKeyMesh(
    { context: store.context, close },
    { timeoutMs: 1_000, consistency: 'strong' }
  )
  return { store, kv, settle: (promise) => runUntilSettled(store, promise) }
}

async function runUntilSettled<T>(store: ModelStore, promise: Promise<T>): Promise<T> {
  let isOver = false
  const over = (): void => {
    isOver = true
  }
  promise.then(over, over)
  for (let steps = 0; !isOver && steps < STEPS_MAX; steps++) {
    // Let chains of promise callbacks run before time advances.
    for (let turns = 0; turns < 20; turns++) await Promise.resolve()
    store.run(1)
  }
  return promise
}
