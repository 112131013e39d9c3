import type { RefObject } from 'preact'
import { useLayoutEffect } from 'preact/hooks'

/**
 * Keeps the keyboard in `container`. If a render removes its focused element, the focus goes to
 * `fallback` instead of the start of the page.
 */
export function useKeptFocus(
  container: RefObject<HTMLElement | null>,
  fallback: () => HTMLElement | null | undefined
): void {
  const hadFocus = container.current?.contains(document.activeElement)
  useLayoutEffect(() => {
    if (hadFocus && document.activeElement === document.body) fallback()?.focus()
  })
}
