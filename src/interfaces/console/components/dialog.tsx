import type { ComponentChildren } from 'preact'
import { useId, useLayoutEffect, useRef } from 'preact/hooks'
import { useAction } from '../connection/session.ts'
import { Button, Form } from './controls.tsx'
import { type Parent, Problem } from './layout.tsx'

export interface Closable {
  readonly onClose: () => void
}

interface DialogProps extends Parent, Closable {
  readonly title: ComponentChildren
  /** The label of the button, which names the effect. Without it, the dialog only informs. */
  readonly confirm?: string
  readonly onConfirm?: () => Promise<unknown>
  readonly isDangerous?: boolean
  readonly isBlocked?: boolean
}

/** A modal dialog. It closes when `onConfirm` succeeds, and shows the error otherwise. */
export function Dialog(props: DialogProps) {
  const { title, confirm, onConfirm, isDangerous, isBlocked, onClose, children } = props
  const dialog = useRef<HTMLDialogElement>(null)
  const id = useId()
  const { run, error, isBusy } = useAction()
  useLayoutEffect(() => {
    dialog.current?.showModal()
    // The confirming button never starts with the focus, so a repeated Enter changes nothing.
    dialog.current?.querySelector<HTMLElement>('input, select, .cancel')?.focus()
  }, [])
  const close = (): void => dialog.current?.close()
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={onClose}>
      <Form onSubmit={() => onConfirm && run(() => onConfirm().then(close))}>
        <h2 id={id}>{title}</h2>
        {children}
        <Problem message={error} />
        <p class="actions">
          {confirm && (
            <Button kind={isDangerous ? 'danger' : 'main'} disabled={isBlocked || isBusy}>
              {confirm}
            </Button>
          )}
          <button type="button" class="cancel" onClick={close}>
            {confirm ? 'Cancel' : 'Close'}
          </button>
        </p>
      </Form>
    </dialog>
  )
}
