/** Recognises the page that a captive portal returns, with status 200, for a plain HTTP request. */

export const LOGIN_PAGE = 'a web page, probably the login page of this network'

const HTML_START = /^\s*<(?:!doctype|!--|\?xml|html|head|meta|script|title|body)/i

/** Whether a body starts like a web page. Some servers call every file HTML, so both must agree. */
export function isWebPage(response: Response, firstChunk: Uint8Array): boolean {
  const start = new TextDecoder().decode(firstChunk.subarray(0, 1_024))
  return mayBeWebPage(response) && HTML_START.test(start)
}

/** Discards a response's body, even if it is truncated, and returns whether it was a web page. */
export async function skipBody(response: Response): Promise<{ readonly wasWebPage: boolean }> {
  const reader = response.body?.getReader()
  const [first] = await Promise.allSettled([mayBeWebPage(response) ? reader?.read() : undefined])
  await Promise.allSettled([reader?.cancel()])
  const chunk = first.status === 'fulfilled' ? first.value?.value : undefined
  return { wasWebPage: chunk !== undefined && isWebPage(response, chunk) }
}

function mayBeWebPage({ status, headers }: Response): boolean {
  return status === 200 && headers.get('content-type')?.includes('html') === true
}
