/**
 * Preact never interprets text as markup, but a control character could still hide or reorder the
 * text around it. Every text node is therefore escaped as it is in the CLI.
 */
import { options } from 'preact'
import { printableText } from '../../../base/printable.ts'

const TEXT_ATTRIBUTES = ['title', 'aria-label'] as const

export function escapeControlCharacters(): void {
  // Preact's types leave out text nodes, whose `props` is the text itself.
  options.vnode = (node: { readonly type: unknown; props: unknown }): void => {
    if (typeof node.props === 'string') node.props = printableText(node.props)
    if (typeof node.type !== 'string') return
    const attributes = node.props as Record<string, unknown>
    for (const name of TEXT_ATTRIBUTES) {
      const value = attributes[name]
      if (typeof value === 'string') attributes[name] = printableText(value)
    }
  }
}
