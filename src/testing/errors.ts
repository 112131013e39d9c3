import { errorMessage } from '../base/platform/errors.ts'
import { shareClasses } from '../base/platform/package-copies.ts'
import { KeyMeshError } from '../base/protocol/errors.ts'
import type { SimulationReport } from './api.ts'

const FAULTS_SHOWN_MAX = 10
const OUTAGE_CODES: readonly string[] = ['timeout', 'unavailable', 'unknown_outcome']
const OUTAGE_ADVICE =
  'A fault can outlast a call. Handle this error, raise timeout, or lower faultDuration.'

/** A simulation failed. `cause` is the error of the program, or says why it was stopped. */
export class SimulationError extends Error implements SimulationReport {
  override readonly name = 'SimulationError'
  readonly seed: string
  readonly trace: string
  readonly elapsed: number
  readonly faults: readonly string[]

  constructor({ seed, trace, elapsed, faults }: SimulationReport, cause: unknown) {
    const literal = String(Number(seed)) === seed ? seed : JSON.stringify(seed)
    const isOutage = cause instanceof KeyMeshError && OUTAGE_CODES.includes(cause.code)
    const lines = [
      `seed ${literal} failed after ${elapsed} ms of virtual time: ${errorMessage(cause).trim()}`,
      ...(faults.length > 0 ? ['The most recent faults:'] : []),
      ...faults.slice(-FAULTS_SHOWN_MAX).map((fault) => `  ${fault}`),
      ...(isOutage && faults.length > 0 ? [OUTAGE_ADVICE] : []),
      `To replay this run, call simulate with { seed: ${literal} } and the same other options.`
    ]
    super(lines.join('\n'), { cause })
    this.seed = seed
    this.trace = trace
    this.elapsed = elapsed
    this.faults = faults
  }
}

shareClasses({ SimulationError })
