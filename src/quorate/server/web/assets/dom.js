// Builds and updates elements. A string always becomes a text node, never markup.

const SVG = "http://www.w3.org/2000/svg";
const HANDLERS = ["onclick", "onsubmit", "onchange", "onclose"];

const present = (children) =>
  children.flat(Infinity).filter((child) => child || child === 0).map(
    (child) => (child instanceof Node ? child : document.createTextNode(child)),
  );

/** Makes an element: h("p.soft", {title: "..."}, children). The attributes may be left out. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const isSvg = ["svg", "g", "path"].includes(tag);
  const element = isSvg ? document.createElementNS(SVG, tag) : document.createElement(tag);
  if (classes.length) element.classList.add(...classes);
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [name, value] of Object.entries(attributes)) {
    if (HANDLERS.includes(name)) element[name] = value;
    else if (value !== false) element.setAttribute(name, value);
  }
  element.append(...present(children));
  return element;
}

/** Updates an element's children. Reuses nodes with the same label, which preserves focus and selections. */
export function show(parent, ...children) {
  const wanted = present(children);
  wanted.forEach((node, position) => {
    const old = parent.childNodes[position];
    if (!old) parent.append(node);
    else if (old.nodeName !== node.nodeName || old.ariaLabel !== node.ariaLabel) old.replaceWith(node);
    else if (node instanceof Element) update(old, node);
    else if (old.data !== node.data) old.data = node.data;
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function update(old, element) {
  for (const name of old.getAttributeNames()) {
    if (!element.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of element.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) old[name] = element[name];
  show(old, ...element.childNodes);
}
