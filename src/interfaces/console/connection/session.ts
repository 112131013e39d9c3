import { createContext } from 'preact'
import { useContext, useEffect, useState } from 'preact/hooks'
import { errorMessage } from '../../../base/platform/errors.ts'
import type { Identity } from '../../../base/protocol/inspection/api.ts'
import { type ByteString, fromJson } from '../text/bytes.ts'
import { type Api, hasCode } from './api.ts'
import type { ConnectionState } from './connection.ts'

export interface Session extends ConnectionState {
  readonly identity: Identity
  readonly nameOf: (node: string) => string
  readonly reloadLocks: () => Promise<void>
}

export const SessionContext = createContext<Session | undefined>(undefined)

export function useSession(): Session {
  const session = useContext(SessionContext)
  if (session === undefined) throw new Error('a view was rendered before the sign-in')
  return session
}

type Permission = 'read' | 'write' | 'lock'

export const prefixesOf = (identity: Identity, permission: Permission): ByteString[] =>
  identity.admin ? [''] : identity[permission].map(fromJson)

/** This only decides what the page offers. The node checks every call itself. */
export const isAllowed = (identity: Identity, permission: Permission, key: ByteString): boolean =>
  prefixesOf(identity, permission).some((prefix) => key.startsWith(prefix))

export interface Loaded<T> {
  readonly value?: T
  readonly error?: string
  /** Whether `value` and `error` belong to earlier inputs, or are not there yet. */
  readonly isLoading: boolean
}

const TRANSIENT_CODES = ['unavailable', 'timeout', 'overloaded']
const RETRY_MS = 2_000

/**
 * Calls `load` again when `inputs` change, after a reconnect, and after a transient error. `load`
 * can `show` a value before it has finished.
 */
export function useLoad<T>(
  load: (api: Api, signal: AbortSignal, show: (value: T) => void) => Promise<T>,
  inputs: readonly unknown[]
): Loaded<T> {
  const { api, status } = useSession()
  const wanted = JSON.stringify(inputs)
  const [result, setResult] = useState<{ value?: T; error?: string; inputs?: string }>({})
  useEffect(() => {
    const running = new AbortController()
    const finish = (outcome: typeof result): void => {
      if (!running.signal.aborted) setResult({ ...outcome, inputs: wanted })
    }
    const attempt = (): void => {
      if (running.signal.aborted) return
      load(api, running.signal, (value) => finish({ value })).then(
        (value) => finish({ value }),
        (error) => {
          finish({ error: errorMessage(error) })
          if (TRANSIENT_CODES.some((code) => hasCode(error, code))) setTimeout(attempt, RETRY_MS)
        }
      )
    }
    if (status === 'live') attempt()
    return () => running.abort()
  }, [api, status, wanted])
  return { ...result, isLoading: result.inputs !== wanted }
}

/** Runs one user action at a time, and keeps its error for display. */
export function useAction() {
  const [state, setState] = useState<{ isBusy: boolean; error?: string }>({ isBusy: false })
  const run = (action: () => Promise<unknown>): void => {
    if (state.isBusy) return
    setState({ isBusy: true })
    action().then(
      () => setState({ isBusy: false }),
      (error) => setState({ isBusy: false, error: errorMessage(error) })
    )
  }
  return { ...state, run }
}
