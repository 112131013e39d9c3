// Replaces tracing.ts in the browser build, where nothing can subscribe.

export const traceCalls = (): void => {}

export const tracePromise = async <R>(_call: string, _args: unknown, run: () => Promise<R>) =>
  await run()

export const traceConnections = (): undefined => undefined
