// Replaces node:diagnostics_channel in the browser build, where nothing can subscribe.

export const channel = () => ({ publish: (): void => {} })

export const tracingChannel = () => ({
  hasSubscribers: false,
  tracePromise: (run: () => Promise<void>): Promise<void> => run()
})
