import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { TTL_MS_MAX } from '../../base/protocol/limits.ts'
import type { Telemetry } from './api.ts'

const TRACE_TTL_MS = 7 * 24 * 3_600_000

/** A trace context expires, because workers of earlier releases do not delete it. */
export const traceTtlOf = (delayMs: number): number => Math.min(TTL_MS_MAX, delayMs + TRACE_TTL_MS)

/** Throws invalid_argument. */
export function checkTelemetry(telemetry: Telemetry | undefined): Telemetry | undefined {
  if (telemetry === undefined) return undefined
  const { ROOT_CONTEXT, context, propagation }: Partial<Telemetry> = telemetry ?? {}
  const methods = [context?.active, context?.with, propagation?.inject, propagation?.extract]
  if (ROOT_CONTEXT && methods.every((method) => typeof method === 'function')) return telemetry
  throw invalid(`telemetry must be the result of "import * as telemetry from '@opentelemetry/api'"`)
}

/** Returns undefined if there are no fields, such as `traceparent`. */
export function encodeTraceContext(fields: Record<string, string>): Uint8Array | undefined {
  const text = String(new URLSearchParams(fields))
  return text === '' ? undefined : utf8(text)
}

export function activeTraceContext(telemetry: Telemetry | undefined): Uint8Array | undefined {
  if (telemetry === undefined) return undefined
  const fields = {}
  telemetry.propagation.inject(telemetry.context.active(), fields)
  return encodeTraceContext(fields)
}

/** It starts from the root, so that no job joins the trace in which its worker was started. */
export function runInTraceContext(
  { ROOT_CONTEXT, context, propagation }: Telemetry,
  encoded: Uint8Array,
  run: () => unknown
): unknown {
  const fields = Object.fromEntries(new URLSearchParams(utf8Text(encoded)))
  return context.with(propagation.extract(ROOT_CONTEXT, fields), run)
}
