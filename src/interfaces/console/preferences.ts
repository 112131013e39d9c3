/** The token lasts until the tab is closed. It is not a cookie, so other sites cannot use it. */
const STORES = { token: 'sessionStorage', theme: 'localStorage' } as const

type Name = keyof typeof STORES

/** Returns undefined if the user has blocked site data. Nothing is remembered then. */
function storeOf(name: Name): Storage | undefined {
  try {
    return window[STORES[name]]
  } catch (error) {
    if (!(error instanceof DOMException)) throw error
    return undefined
  }
}

export const readPreference = (name: Name): string =>
  storeOf(name)?.getItem(`keymesh-${name}`) ?? ''

export function savePreference(name: Name, value: string): void {
  storeOf(name)?.setItem(`keymesh-${name}`, value)
}

export function toggleTheme(): void {
  const { dataset } = document.documentElement
  const isDark = dataset.theme
    ? dataset.theme === 'dark'
    : matchMedia('(prefers-color-scheme: dark)').matches
  dataset.theme = isDark ? 'light' : 'dark'
  savePreference('theme', dataset.theme)
}
