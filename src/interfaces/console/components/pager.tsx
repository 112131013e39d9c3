import { useRef } from 'preact/hooks'
import { PageButtons } from './controls.tsx'
import type { Parent } from './layout.tsx'

interface PagerProps extends Parent {
  /** The cursor of this page; undefined on the first. */
  readonly cursor: string | undefined
  readonly next: string | undefined
  readonly isLoading: boolean
  readonly onOpen: (cursor: string | undefined) => void
}

/** Cursors lead only forward, so the way back is remembered. Give each list its own `key`. */
export function Pager({ cursor, next, isLoading, onOpen, children }: PagerProps) {
  const origins = useRef(new Map<string | undefined, string | undefined>()).current
  const forward = (): void => {
    if (isLoading) return
    origins.set(next, cursor)
    onOpen(next)
  }
  return (
    <div class="pager">
      <span>{children}</span>
      <PageButtons
        previousLabel={cursor === undefined || origins.has(cursor) ? 'Previous' : 'First'}
        onPrevious={cursor === undefined ? undefined : () => onOpen(origins.get(cursor))}
        onNext={next === undefined ? undefined : forward}
      />
    </div>
  )
}
