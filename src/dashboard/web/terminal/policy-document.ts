/**
 * Lets xterm.js run under a content security policy that forbids inline styles. It adds `<style>`
 * elements and sets `style` attributes, which the policy blocks. The elements of this document
 * apply the same rules through the CSS object model, which the policy allows.
 */
import { adoptStyles } from './adopted-styles.ts'

/** Returns the value for xterm's `documentOverride` option. */
export function policyDocument(): Document {
  return Object.assign(new Document(), {
    createDocumentFragment: () => document.createDocumentFragment(),
    createElement(name: string): HTMLElement {
      const element = document.createElement(name)
      if (name === 'span') element.setAttribute = setAttribute
      // xterm creates one of its style elements with the real document, so they are intercepted
      // when they are appended.
      if (name === 'div') element.appendChild = appendChild
      return element
    },
  })
}

function setAttribute(this: HTMLElement, name: string, value: string): void {
  if (name === 'style') this.style.cssText = value
  else Element.prototype.setAttribute.call(this, name, value)
}

function appendChild<T extends Node>(this: HTMLElement, child: T): T {
  if (!(child instanceof HTMLStyleElement)) {
    this.append(child)
    return child
  }
  const styles = adoptStyles('')
  return Object.defineProperties(child, {
    textContent: { set: styles.replace },
    remove: { value: styles.remove },
  })
}
