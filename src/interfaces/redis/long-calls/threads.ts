import { MessageChannel, type MessagePort, Worker } from 'node:worker_threads'
import type { Cancel } from '../../../base/platform/clock.ts'
import { errorMessage } from '../../../base/platform/errors.ts'
import type { Answer, Job, JobOwner, JobResult, Question, Workers } from './job.ts'
import { threadScript } from './thread-script.ts'

/** An idle thread ends after this time, which frees its memory. Starting one takes about 100 ms. */
const IDLE_MS_MAX = 10_000
/**
 * A thread ends before an outcome of this size is passed on. Its heap holds several copies of the
 * reply, and the event loop is about to make its own.
 */
const LARGE_OUTCOME_BYTES = 8 * 1024 * 1024
/** About as much as the main thread has, so that a script may nest equally deep in both. */
const STACK_MIB = 1.2
/** `ulimit -d` counts the whole range for compiled code, which has 512 MiB by default. */
const CODE_MIB = 16

export interface ThreadData {
  /** Carries the answers. Undefined cancels the job. */
  readonly answers: MessagePort
  /** Its only element is set to 1 when an answer has been posted. */
  readonly signal: Int32Array
}

/** A result is undefined if the job was cancelled. */
export type ThreadMessage = { readonly question: Question } | { readonly result?: JobResult }

interface Task {
  readonly job: Job
  /** Undefined after a cancel. */
  owner: JobOwner | undefined
  /** Defined while the thread waits for an answer. */
  reply: ((answer: Answer | undefined) => void) | undefined
}

interface Thread extends ThreadData {
  readonly worker: Worker
  task: Task | undefined
  idleTimer: NodeJS.Timeout | undefined
}

/** Runs jobs in worker threads, which it starts on demand. They do not keep the process alive. */
export class Threads implements Workers {
  readonly #threadsMax: number
  readonly #threads = new Set<Thread>()
  readonly #waiting = new Set<Task>()

  constructor(threadsMax: number) {
    this.#threadsMax = threadsMax
  }

  run(job: Job, owner: JobOwner): Cancel {
    const task: Task = { job, owner, reply: undefined }
    this.#waiting.add(task)
    this.#dispatch()
    return () => {
      this.#waiting.delete(task)
      task.owner = undefined
      if (task.reply === undefined) this.#interrupt(task)
      else task.reply(undefined)
    }
  }

  /** A job that only computes asks no question, whose answer could cancel it. */
  #interrupt(task: Task): void {
    const thread = [...this.#threads].find((one) => one.task === task)
    if (thread === undefined) return
    this.#end(thread)
    this.#dispatch()
  }

  /** Ends all jobs without a callback. */
  close(): void {
    this.#waiting.clear()
    for (const thread of this.#threads) this.#end(thread)
  }

  #dispatch(): void {
    for (const task of this.#waiting) {
      const idle = [...this.#threads].find((thread) => thread.task === undefined)
      if (idle === undefined && this.#threads.size >= this.#threadsMax) return
      this.#waiting.delete(task)
      try {
        const thread = idle ?? this.#start()
        clearTimeout(thread.idleTimer)
        thread.task = task
        thread.worker.postMessage(task.job)
      } catch (error) {
        setImmediate(() => task.owner?.onError(`cannot start a thread: ${errorMessage(error)}`))
      }
    }
  }

  #start(): Thread {
    const script = threadScript()
    const { port1, port2 } = new MessageChannel()
    const signal = new Int32Array(new SharedArrayBuffer(4))
    const worker = new Worker(script, {
      eval: typeof script === 'string',
      execArgv: ['--no-warnings'],
      env: {},
      resourceLimits: { stackSizeMb: STACK_MIB, codeRangeSizeMb: CODE_MIB },
      workerData: { answers: port2, signal } satisfies ThreadData,
      transferList: [port2]
    })
    const thread: Thread = { worker, answers: port1, signal, task: undefined, idleTimer: undefined }
    worker.on('message', (message: ThreadMessage) => this.#onMessage(thread, message))
    worker.on('error', (error) => {
      const owner = thread.task?.owner
      this.#end(thread)
      owner?.onError(errorMessage(error))
      this.#dispatch()
    })
    worker.unref()
    this.#threads.add(thread)
    return thread
  }

  #onMessage(thread: Thread, message: ThreadMessage): void {
    const { task, answers, signal } = thread
    if (task === undefined) return
    if ('question' in message) {
      task.reply = (answer) => {
        task.reply = undefined
        answers.postMessage(answer)
        Atomics.store(signal, 0, 1)
        Atomics.notify(signal, 0)
      }
      if (task.owner === undefined) task.reply(undefined)
      else task.owner.onQuestion(message.question, (answer) => task.reply?.(answer))
      return
    }
    const { result } = message
    const finish = (): void => {
      if (result !== undefined) task.owner?.onResult(result)
      this.#dispatch()
    }
    if ((result?.outcome.length ?? 0) >= LARGE_OUTCOME_BYTES) {
      thread.worker.once('exit', () => {
        if (!this.#threads.has(thread)) return
        this.#end(thread)
        finish()
      })
      void thread.worker.terminate()
      return
    }
    thread.task = undefined
    thread.idleTimer = setTimeout(() => this.#end(thread), IDLE_MS_MAX).unref()
    finish()
  }

  #end(thread: Thread): void {
    this.#threads.delete(thread)
    thread.task = undefined
    clearTimeout(thread.idleTimer)
    thread.answers.close()
    void thread.worker.terminate()
  }
}
