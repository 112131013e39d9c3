import type { CliCommand } from '../command-spec.ts'
import { anyText, duration, flag } from '../settings.ts'

const PREFIX = anyText('prefix', 'P', 'the namespace of the queue')
const QUEUE = ['QUEUE', 'the name of the queue'] as const
const IDS = ['ID...', 'the id of the dead letter'] as const

export const QUEUE_COMMANDS: readonly CliCommand[] = [
  {
    name: 'queue list',
    summary: 'list queues',
    description:
      'Lists up to 1,000 queues of all namespaces, those with the most jobs first. Exits with 1 ' +
      'if the nodes have not counted all partitions within the timeout.',
    examples: ['keymesh queue list'],
    run: async (invocation) => (await import('./list.ts')).list(invocation)
  },
  {
    name: 'queue add',
    args: [QUEUE, ['VALUE', 'the job; - reads standard input']],
    summary: 'add a job',
    description: 'Adds a job for the workers of keymesh/queue, and prints its id.',
    flags: [
      PREFIX,
      duration('delay', 'postpone the job'),
      anyText('key', 'K', 'add nothing while a job with this key is pending'),
      flag('rerun', 'with --key: update that job, or add one more if it has begun')
    ],
    examples: [`keymesh queue add charges '{"order":7}' --delay 5m`],
    run: async (invocation) => (await import('./jobs.ts')).add(invocation)
  },
  {
    name: 'queue cancel',
    args: [QUEUE, ['KEY', 'the key, as given to queue add']],
    summary: 'cancel a job',
    description: 'Removes the pending job with this key. Exits with 1 if there is none.',
    flags: [PREFIX],
    examples: ['keymesh queue cancel charges order-7'],
    run: async (invocation) => (await import('./jobs.ts')).cancel(invocation)
  },
  {
    name: 'queue counts',
    args: [QUEUE],
    summary: 'count jobs',
    description: 'Counts the dead letters and the pending jobs, which include the running ones.',
    flags: [PREFIX],
    examples: ['keymesh queue counts charges'],
    run: async (invocation) => (await import('./jobs.ts')).counts(invocation)
  },
  {
    name: 'queue dead',
    args: [QUEUE],
    summary: 'list dead letters',
    description:
      'Prints one line per dead letter: its id, value and last error, separated by tabs.',
    flags: [PREFIX],
    examples: ['keymesh queue dead charges'],
    run: async (invocation) => (await import('./jobs.ts')).dead(invocation)
  },
  {
    name: 'queue retry',
    args: [QUEUE, IDS],
    summary: 'retry dead letters',
    description: 'Gives dead letters all their attempts again. Exits with 1 if one does not exist.',
    flags: [PREFIX],
    examples: ['keymesh queue retry charges 01a2b3c4d5e600008f3e5a7c9b1d2e4f'],
    run: async (invocation) => (await import('./jobs.ts')).removeDead('retry', invocation)
  },
  {
    name: 'queue retry-all',
    args: [QUEUE],
    summary: 'retry all dead letters',
    description: 'Gives every dead letter all its attempts again.',
    flags: [PREFIX],
    examples: ['keymesh queue retry-all charges'],
    run: async (invocation) => (await import('./jobs.ts')).retryAll(invocation)
  },
  {
    name: 'queue discard',
    args: [QUEUE, IDS],
    summary: 'delete dead letters',
    description: 'Deletes dead letters. Exits with 1 if one does not exist.',
    flags: [PREFIX],
    examples: ['keymesh queue discard charges 01a2b3c4d5e600008f3e5a7c9b1d2e4f'],
    run: async (invocation) => (await import('./jobs.ts')).removeDead('discard', invocation)
  }
]
