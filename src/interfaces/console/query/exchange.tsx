import { useEffect, useRef, useState } from 'preact/hooks'
import { errorMessage } from '../../../base/platform/errors.ts'
import { Icon } from '../components/icon.tsx'
import { Problem, Section } from '../components/layout.tsx'
import type { Api } from '../connection/api.ts'
import { useSession } from '../connection/session.ts'
import { Value } from '../keys/value.tsx'
import { type ByteString, fromArray } from '../text/bytes.ts'
import { latency, size } from '../text/format.ts'
import {
  type HttpRequest,
  type Inputs,
  inputProblem,
  type Operation,
  requestOf
} from './operations.ts'

interface Exchange {
  readonly isOpen?: boolean
  readonly response?: Response
  readonly tookMs?: number
  readonly body?: ByteString
  readonly error?: string
}

const BODY_BYTES_MAX = 2 * 1024 * 1024
const SHOWN_HEADERS = /^(etag|retry-after|keymesh-(?!session))/

/** Runs one call at a time. The body grows as it arrives, so that event streams work too. */
export function useExchange() {
  const { api } = useSession()
  const [exchange, setExchange] = useState<Exchange>()
  const running = useRef(new AbortController())
  const stop = (): void => running.current.abort()
  useEffect(() => stop, [])
  const send = (operation: Operation, inputs: Inputs): void => {
    stop()
    const call = new AbortController()
    running.current = call
    const error = inputProblem(operation, inputs)
    if (error !== undefined) return setExchange({ error })
    const update = (change: Exchange): void => {
      if (running.current === call) setExchange((previous) => ({ ...previous, ...change }))
    }
    setExchange({ isOpen: true })
    receive(api, requestOf(operation, inputs), call.signal, update).then(
      () => update({ isOpen: false }),
      (cause) =>
        update({ isOpen: false, error: cause === call.signal.reason ? '' : errorMessage(cause) })
    )
  }
  return { exchange, send, stop }
}

async function receive(
  api: Api,
  request: HttpRequest,
  signal: AbortSignal,
  update: (change: Exchange) => void
): Promise<void> {
  const startedAt = performance.now()
  const response = await api.send(request.target, { ...request, signal })
  update({ response, tookMs: performance.now() - startedAt })
  const reader = response.body?.getReader()
  let body = ''
  for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
    body += fromArray(chunk.value)
    update({ body })
    if (body.length <= BODY_BYTES_MAX) continue
    await reader?.cancel()
    throw new Error(
      `the console reads only ${size(BODY_BYTES_MAX)} of a response; use curl for the rest`
    )
  }
}

export function ResponsePanel({
  exchange,
  onStop
}: {
  exchange: Exchange | undefined
  onStop: () => void
}) {
  const { isOpen, response, tookMs, body = '', error } = exchange ?? {}
  const headers = [...(response?.headers ?? [])].filter(([name]) => SHOWN_HEADERS.test(name))
  return (
    <Section
      title="Response"
      note={tookMs && latency(tookMs)}
      action={
        isOpen && (
          <button type="button" onClick={onStop}>
            Stop
          </button>
        )
      }
    >
      <div class="form">
        <p role="status" class={exchange ? '' : 'nothing'}>
          {!exchange && 'Nothing has been sent yet.'}
          {response && (
            <b>
              <Icon name={response.status < 400 ? 'ok' : 'warn'} /> {response.status}{' '}
              {response.statusText}
            </b>
          )}
        </p>
        <Problem message={error} />
        {headers.length > 0 && (
          <pre class="aside">{headers.map((header) => header.join(': ')).join('\n')}</pre>
        )}
        {response && (
          <div class="framed">
            <Value label="Response body" bytes={body} />
          </div>
        )}
      </div>
    </Section>
  )
}
