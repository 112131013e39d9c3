import type { ServerResponse } from 'node:http'
import type { OutputBudget } from '../../../base/platform/output-budget.ts'
import type { Store } from '../../../layers/files/store.ts'
import type { Transfers } from '../../http/files/transfers.ts'
import type { RequestInput } from '../../http/request-input.ts'
import type { Form } from '../form.ts'
import type { Payload } from '../payload.ts'
import type { S3Request } from '../request.ts'
import type { Xml } from '../xml.ts'

/** An authenticated request. `store` has the permissions of its access key. */
export interface Context extends S3Request {
  readonly store: Store
  readonly payload: Payload
  readonly input: RequestInput
  /** The body of a form upload, which has been read up to its file. */
  readonly form: Form | undefined
  /** The date in Unix ms, on which nodes agree even if their clocks differ. */
  readonly time: number
  readonly response: ServerResponse
  readonly transfers: Transfers
  readonly budget: OutputBudget
}

export interface Result {
  /** Default: 200. */
  readonly status?: number
  readonly headers?: Readonly<Record<string, string>>
  readonly xml?: Xml
}

/** Resolves with undefined if it has sent the response itself. */
export type Operation = (context: Context) => Promise<Result | undefined>

/** The largest page of every listing. */
export const PAGE_ENTRIES_MAX = 1_000
export const OWNER_ID = 'keymesh'
export const OWNER: Xml = { ID: OWNER_ID, DisplayName: OWNER_ID }
