import type { JSX } from 'preact'

export function imageName({ Tags }: { readonly Tags: readonly string[] }): string {
  return Tags.length === 0 ? '(untagged)' : Tags.join(', ')
}

export function ShortDigest({ digest }: { readonly digest: string }): JSX.Element {
  return (
    <code title={digest} style={{ whiteSpace: 'nowrap' }}>
      {digest.replace('sha256:', '').slice(0, 12)}
    </code>
  )
}
