import process from 'node:process'
import type * as ClientModule from '../../../src/client/index.ts'

// Pays through a task that is not awaited, and that throws. Prints the answer of the transaction.
// The second argument names the event through which the program survives that, if any.

const dist = new URL('../../../dist/client/index.js', import.meta.url).href
const { connect } = (await import(dist)) as typeof ClientModule

const [seeds = '', event = ''] = process.argv.slice(2)
const listeners = (): number => process.listenerCount('unhandledRejection')
if (event !== '') process.on(event, () => process.stdout.write(`handled by ${listeners()}\n`))
const kv = await connect({ seeds: seeds.split(',') })
const pay = async (tx: ClientModule.Tx, payee: string): Promise<void> => {
  if ((await tx.get(payee)) === undefined) throw new Error(`no account ${payee}`)
  tx.increment(payee, 10)
}
const answer = await kv
  .transaction(async (tx) => {
    tx.put('forgetful', ((await tx.get<number>('forgetful')) ?? 0) - 10)
    void pay(tx, 'nobody')
    return 'committed'
  })
  .catch((error: Error) => error.message)
process.stdout.write(`${answer}; ${listeners()} left\n`)
await kv.close()
