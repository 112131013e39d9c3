import { useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { useSession } from '../connection/session.ts'
import { Icon } from './icon.tsx'
import type { Parent } from './layout.tsx'
import { UserLines } from './user-text.tsx'

const TYPING_PAUSE_MS = 120
/** Keeps browsers from changing keys and values, and from sending them to a spelling service. */
const LITERAL = {
  class: 'mono',
  autocomplete: 'off',
  autocapitalize: 'off',
  spellcheck: false
} as const

interface ButtonProps extends Parent {
  readonly kind?: 'main' | 'danger' | 'quiet'
  readonly label?: string
  readonly disabled?: boolean
  /** Without this, the button submits its form. */
  readonly onClick?: () => void
}

/** A button that needs a node. It is disabled while the page has no connection. */
export function Button({ kind, label, disabled, onClick, children }: ButtonProps) {
  const isDisabled = useSession().status !== 'live' || disabled
  return (
    <button
      type={onClick ? 'button' : 'submit'}
      class={kind}
      aria-label={label}
      disabled={isDisabled}
      onClick={onClick}
    >
      {children}
    </button>
  )
}

/** The buttons keep their places on every page. A button without an action is disabled. */
export function PageButtons({
  previousLabel = 'Previous',
  onPrevious,
  onNext
}: {
  previousLabel?: string
  onPrevious: (() => void) | undefined
  onNext: (() => void) | undefined
}) {
  if (onPrevious === undefined && onNext === undefined) return null
  return (
    <div class="page-buttons">
      <Button disabled={!onPrevious} onClick={() => onPrevious?.()}>
        {previousLabel}
      </Button>
      <Button disabled={!onNext} onClick={() => onNext?.()}>
        Next
      </Button>
    </div>
  )
}

export function Form({
  class: className = 'form',
  onSubmit,
  children
}: Parent & { class?: string; onSubmit: () => void }) {
  return (
    <form
      class={className}
      onSubmit={(event) => {
        event.preventDefault()
        onSubmit()
      }}
      onKeyDown={(event) => {
        if (event.key !== 'Enter' || !(event.ctrlKey || event.metaKey)) return
        event.preventDefault()
        event.currentTarget.querySelector<HTMLElement>('[type=submit]')?.click()
      }}
    >
      {children}
    </form>
  )
}

interface FieldProps {
  readonly label: string
  readonly value: string
  readonly onValue: (value: string) => void
  readonly note?: string | undefined
  readonly placeholder?: string
  readonly type?: 'password'
  readonly rows?: number
  readonly choices?: readonly (readonly [value: string, label: string])[] | undefined
  readonly hasFocus?: boolean
}

export function Field(props: FieldProps) {
  const { label, value, note, placeholder, type, rows, choices } = props
  const id = useId()
  useLayoutEffect(() => {
    if (props.hasFocus) document.getElementById(id)?.focus()
  }, [])
  const onInput = (event: { currentTarget: { value: string } }): void =>
    props.onValue(event.currentTarget.value)
  const control = { id, value, onInput, 'aria-describedby': note && `${id}-note` }
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {choices && (
        <select {...control}>
          {choices.map(([choice, name]) => (
            <option value={choice}>{name}</option>
          ))}
        </select>
      )}
      {rows && <textarea {...control} {...LITERAL} rows={rows} />}
      {type && <input {...control} type="password" autocomplete="current-password" />}
      {!choices && !rows && !type && <input {...control} {...LITERAL} placeholder={placeholder} />}
      {note && <small id={`${id}-note`}>{note}</small>}
    </div>
  )
}

/** Reports its text when the user stops typing. The `/` key moves the focus to it. */
export function Search({
  label,
  value,
  onValue,
  children
}: Parent & Pick<FieldProps, 'label' | 'value' | 'onValue'>) {
  const input = useRef<HTMLInputElement>(null)
  const reported = useRef<string | undefined>(undefined)
  // The user may change something else during the pause, which an older callback would undo.
  const report = useRef(onValue)
  report.current = onValue
  const [text, setText] = useState(value)
  useLayoutEffect(() => {
    // A value that this field has reported must not replace what the user has typed since.
    if (value !== reported.current) setText(value)
    reported.current = undefined
  }, [value])
  useLayoutEffect(() => {
    const timer = setTimeout(() => {
      if (text === value) return
      reported.current = text
      report.current(text)
    }, TYPING_PAUSE_MS)
    return () => clearTimeout(timer)
  }, [text, value])
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      if (event.key !== '/' || document.activeElement?.matches('input, textarea, select')) return
      event.preventDefault()
      input.current?.focus()
    }
    addEventListener('keydown', onKey)
    return () => removeEventListener('keydown', onKey)
  }, [])
  return (
    <search class="path">
      {children}
      <input
        {...LITERAL}
        ref={input}
        aria-label={label}
        placeholder={label}
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <kbd>/</kbd>
    </search>
  )
}

interface SegmentsProps<T> {
  readonly label: string
  readonly choices: readonly T[]
  readonly value: T
  readonly onValue: (value: T) => void
}

export function Segments<T extends string>({ label, choices, value, onValue }: SegmentsProps<T>) {
  return (
    <fieldset class="segments" aria-label={label}>
      {choices.map((choice) => (
        <button type="button" aria-pressed={choice === value} onClick={() => onValue(choice)}>
          {choice}
        </button>
      ))}
    </fieldset>
  )
}

export function CopyButton({ text, name }: { text: string; name: string }) {
  const [isCopied, setCopied] = useState(false)
  useEffect(() => setCopied(false), [text])
  // `navigator.clipboard` is not used, because it is missing on remote pages without TLS.
  const copy = (): void => {
    const onCopy = (event: ClipboardEvent): void => {
      event.clipboardData?.setData('text/plain', text)
      event.preventDefault()
    }
    addEventListener('copy', onCopy)
    setCopied(document.execCommand('copy'))
    removeEventListener('copy', onCopy)
  }
  const label = isCopied ? 'Copied' : `Copy the ${name}`
  return (
    <button type="button" class="quiet is-icon" aria-label={label} title={label} onClick={copy}>
      <Icon name={isCopied ? 'ok' : 'copy'} />
    </button>
  )
}

export function Command({ text }: { text: string }) {
  return (
    <div class="command">
      <pre>
        <UserLines text={text} />
      </pre>
      <CopyButton text={text} name="code" />
    </div>
  )
}
