import { endSession } from '../../../lib/session.js'

export async function DELETE() {
  await endSession()
  return new Response(null, { status: 204 })
}
