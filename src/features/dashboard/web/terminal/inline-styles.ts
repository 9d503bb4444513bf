/**
 * Lets xterm.js run under a content security policy that forbids inline styles. It adds `<style>`
 * elements and sets `style` attributes, which the policy blocks. This module applies the same rules
 * through the CSS object model, which the policy allows.
 */

export function adoptStyles(rules: string): CSSStyleSheet {
  const sheet = new CSSStyleSheet()
  sheet.replaceSync(rules)
  document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet]
  return sheet
}

/**
 * xterm.js sets the attribute on the spans of true-colour text. It creates them with the global
 * document in spite of `documentOverride`, so the change has to apply to all spans.
 */
export function redirectStyleAttributes(): void {
  HTMLSpanElement.prototype.setAttribute = function (name, value) {
    if (name === 'style') this.style.cssText = value
    else Element.prototype.setAttribute.call(this, name, value)
  }
}

/**
 * Returns the value for `documentOverride`. One of the style elements is created with the global
 * document too, so they are intercepted when they are appended.
 */
export function documentWithoutStyleElements(): Document {
  return Object.assign(new Document(), {
    createDocumentFragment: () => document.createDocumentFragment(),
    createElement: (name: string) => Object.assign(document.createElement(name), { appendChild }),
  })
}

function appendChild<T extends Node>(this: HTMLElement, child: T): T {
  if (!(child instanceof HTMLStyleElement)) {
    this.append(child)
    return child
  }
  const sheet = adoptStyles('')
  const remove = (): void => {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet)
  }
  return Object.defineProperties(child, {
    textContent: { set: sheet.replaceSync.bind(sheet) },
    remove: { value: remove },
  })
}
