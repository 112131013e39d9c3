import type { HttpResponse } from '../../cluster/http-connection.ts'

/** The `error` object of a response body. */
export interface HttpError {
  /** See docs/errors.md. */
  readonly code: string
  readonly outcome: string
  /** The id of a transaction with an unknown outcome. */
  readonly id?: string
}

/** Throws if the body is not a KeyMesh error. */
export function errorOf({ status, body }: HttpResponse): HttpError {
  const { error } = JSON.parse(body) as { error?: HttpError }
  if (error === undefined) throw new Error(`the ${status} response has no error object: ${body}`)
  return error
}
