import type { CallContext } from '../call-context.ts'
import { WatchPolls } from './watch-polls.ts'
import { PositionReader } from './watch-positions.ts'

export type WatchContext = Pick<
  CallContext,
  'call' | 'clock' | 'timers' | 'random' | 'view' | 'merging'
>

interface Shared {
  readonly positions: PositionReader
  readonly polls: WatchPolls
}

/** Watches share their requests if they have the same context object, and so the same caller. */
const sharedByContext = new WeakMap<WatchContext, Shared>()

export function sharedOf(context: WatchContext): Shared {
  const known = sharedByContext.get(context)
  const shared = known ?? { positions: new PositionReader(context), polls: new WatchPolls(context) }
  sharedByContext.set(context, shared)
  return shared
}
