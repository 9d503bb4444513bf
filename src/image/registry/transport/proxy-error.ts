/** The failure to get through a proxy, as opposed to a failure of the server behind it. */
import type { Proxy } from './proxy.ts'

export class ProxyError extends Error {
  /** The proxy and its source, such as `http://proxy:3128 (HTTPS_PROXY)`. */
  readonly proxy: string
  /** The proxy's response. If undefined, the proxy was not reached and `cause` says why. */
  readonly status: number | undefined

  constructor(
    { url, variable }: Proxy,
    { status, cause }: { readonly status?: number; readonly cause?: unknown },
  ) {
    super(`proxy ${url.origin} failed`, { cause })
    this.proxy = `${url.origin} (${variable})`
    this.status = status
  }
}
