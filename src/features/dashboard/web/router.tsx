/** Maps the URL to the view. Tabs, filters and selections live in the query string. */
import type { AnchorHTMLAttributes, JSX } from 'preact'
import { contextPrefix, splitContext } from '../context-path.ts'
import { Observable, useSelection } from './observable.ts'

/** The context in the URL. Changing it loads the page again, so that no state carries over. */
export const URL_CONTEXT = splitContext(location.pathname).context

/** Turns a path within this swarm's dashboard into one for the browser. */
export function hrefOf(path: string): string {
  return contextPrefix(URL_CONTEXT) + path
}

/** Mirrors `location`, which is global too. */
const currentUrl = new Observable(new URL(location.href))
addEventListener('popstate', () => currentUrl.set(new URL(location.href)))

export function navigate(
  to: string,
  { replace = false }: { readonly replace?: boolean } = {},
): void {
  visit(hrefOf(to), replace)
}

function visit(href: string, replace: boolean): void {
  if (replace) history.replaceState(null, '', href)
  else history.pushState(null, '', href)
  currentUrl.set(new URL(location.href))
}

export function usePath(): string {
  return useSelection(currentUrl, ({ pathname }) => splitContext(pathname).path)
}

/** Returns a query parameter (empty if it is absent), and a setter that adds no history entry. */
export function useQuery(name: string): readonly [string, (value: string) => void] {
  const value = useSelection(currentUrl, ({ searchParams }) => searchParams.get(name) ?? '')
  return [value, (next) => navigate(withQuery(name, next), { replace: true })]
}

/** Returns the current URL with a query parameter changed, or removed if the value is empty. */
export function withQuery(name: string, value: string): string {
  const url = new URL(location.href)
  if (value === '') url.searchParams.delete(name)
  else url.searchParams.set(name, value)
  return splitContext(url.pathname).path + url.search
}

/** Builds a path from segments that may contain any characters: `pathOf('nodes', id)`. */
export function pathOf(...segments: readonly string[]): string {
  return `/${segments.map((segment) => encodeURIComponent(segment.toWellFormed())).join('/')}`
}

/** Returns the path of a list with its filter set: `listPath('volumes', name)`. */
export function listPath(list: string, filter: string): string {
  return `/${list}?${new URLSearchParams({ filter })}`
}

/** Follows a link without loading the page again, unless the user asks for a new tab. */
export function followLink(event: MouseEvent & { readonly currentTarget: Element }): void {
  if (event.button !== 0 || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return
  event.preventDefault()
  const to = event.currentTarget.getAttribute('href') ?? hrefOf('/')
  visit(to, to === location.pathname + location.search)
}

type LinkProps = Omit<AnchorHTMLAttributes, 'role' | 'href'> & {
  readonly href: string
}

export function Link(props: LinkProps): JSX.Element {
  return <a {...props} href={hrefOf(props.href)} onClick={followLink} />
}
