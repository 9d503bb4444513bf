services:
  a: {image: x, command: "echo a && echo b"}
  b: {image: x, command: "echo a; b"}
  c: {image: x, command: "echo `date` x"}
  d: {image: x, command: "echo $$(date) x"}
  e: {image: x, command: "echo (a) x"}
  f: {image: x, command: "echo a > b"}
  g: {image: x, command: "echo 'a b'c\"d \\\"e\\x\" '' x\\'"}
  h: {image: x, command: "echo a\tb\n c"}
  i: {image: x, command: "echo a|b"}
  j: {image: x, command: ""}
  k: {image: x, command: []}
  l: {image: x, command: "a --x=[1] {b} *"}
