/** Parses the resolver's configuration file. Source: resolv.conf(5). */

export function nameServers(text: string): readonly string[] {
  return [...text.matchAll(/^\s*nameserver\s+(\S+)/gm)].map((match) => match[1] ?? '')
}

/** Returns the domains of the last `search` or `domain` line. */
export function searchDomains(text: string): readonly string[] {
  const lines = [...text.matchAll(/^\s*(?:search|domain)\s+(.*)$/gm)]
  return (lines.at(-1)?.[1] ?? '').split(/\s+/).filter((domain) => domain !== '' && domain !== '.')
}
