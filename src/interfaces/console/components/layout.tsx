import type { ComponentChildren } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'
import { useSession } from '../connection/session.ts'
import { clock, sentence } from '../text/format.ts'
import { useKeptFocus } from './focus.ts'
import { Icon, type IconName } from './icon.tsx'
import { UserText } from './user-text.tsx'

export interface Parent {
  readonly children?: ComponentChildren
}

const DAY_MS = 86_400_000

interface SectionProps extends Parent {
  readonly title: string
  readonly note?: ComponentChildren
  readonly action?: ComponentChildren
}

export function Section({ title, note, action, children }: SectionProps) {
  return (
    <section aria-label={title}>
      <header>
        <h2>{title}</h2>
        <p class="aside space">{note}</p>
        {action}
      </header>
      {children}
    </section>
  )
}

/** The panel of the selected row. It scrolls into view, because narrow screens stack the panels. */
export function Detail({ label, children }: Parent & { label: string }) {
  const panel = useRef<HTMLElement>(null)
  useKeptFocus(panel, () => panel.current)
  useLayoutEffect(() => void panel.current?.scrollIntoView({ block: 'nearest' }), [])
  return (
    <section class="detail" aria-label={label} tabIndex={-1} ref={panel}>
      {children}
    </section>
  )
}

export function Notice({
  tone,
  action,
  children
}: Parent & { tone: IconName; action?: ComponentChildren }) {
  return (
    <div class={`notice is-${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon name={tone} />
      <p>{children}</p>
      {action}
    </div>
  )
}

export function Problem({ message }: { message: string | undefined }) {
  return message ? (
    <Notice tone="bad">
      <UserText text={sentence(message)} />
    </Notice>
  ) : null
}

/** Stands in for a list that has not been read yet. */
export function Reading({ what, error }: { what: string; error: string | undefined }) {
  return error ? <Problem message={error} /> : <p class="aside">Reading the {what}…</p>
}

export function Empty({ title, children }: Parent & { title: string }) {
  return (
    <div class="nothing">
      <h2>{title}</h2>
      {children}
    </div>
  )
}

export function Facts({ facts }: { facts: Readonly<Record<string, ComponentChildren>> }) {
  const known = Object.entries(facts).filter(([, value]) => value !== undefined)
  return (
    <dl class="facts">
      {known.map(([name, value]) => (
        <div>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  )
}

/** A region that can be scrolled with the keyboard. */
export function Scroll({
  label,
  class: className = '',
  children
}: Parent & { label: string; class?: string }) {
  return (
    <section class={`scroll ${className}`} aria-label={label} tabIndex={0}>
      {children}
    </section>
  )
}

export function Meter({ share }: { share: number }) {
  return (
    <i class="meter">
      <b style={{ width: `${Math.min(1, share) * 100}%` }} />
    </i>
  )
}

export function Time({ time }: { time: number }) {
  const date = new Date(time)
  const isOld = useSession().now - time > DAY_MS
  return (
    <time dateTime={date.toISOString()} title={date.toISOString()}>
      {isOld ? date.toDateString().slice(4, 10) : clock(time)}
    </time>
  )
}
