// Makes the manual's site from docs/. `script/site` runs it.
import { copyFileSync, mkdirSync, readFileSync } from "node:fs";
import { posix } from "node:path";
import { defineConfig } from "vitepress";
import { splitIntoSections } from "./sections.mjs";
import { ranking } from "./theme/ranking.mjs";

const { SITE_PATH = "", SITE_SOURCE_URL } = process.env;
const linkedFiles = new Set();

const read = (page) => readFileSync(`docs/${page}`, "utf8");

/** Make a group of each section of docs/README.md, with the pages that it links to. */
function sidebar() {
  const groups = read("README.md")
    .split(/^## /m)
    .slice(1)
    .map((section) => ({
      text: section.split("\n")[0],
      pages: new Set(section.match(/(?<=\]\()\w[\w/-]*\.md/g)),
    }));
  const item = (page) => ({ text: read(page).match(/^# (.*)/m)[1], link: `/${page}` });
  return groups
    .filter(({ pages }) => pages.size)
    .map(({ text, pages }) => ({ text, collapsed: false, items: [...pages].map(item) }));
}

/** Point a link to where its file is on the site. Return false if the site has no address for it. */
function redirect(link, page) {
  const [, path, anchor] = link.attrGet("href").match(/^([^#]*)(.*)/);
  if (!path || /^\w+:/.test(path)) return true;
  const file = posix.join("docs", posix.dirname(page), path);
  if (!file.startsWith("docs/")) {
    link.attrSet("href", `${SITE_SOURCE_URL}/${file}${anchor}`);
    return Boolean(SITE_SOURCE_URL);
  }
  if (file.endsWith(".md")) {
    link.attrSet("href", path.replace(/README\.md$/, "index.md") + anchor);
  } else {
    // As text, a browser shows an example program, and neither downloads nor runs it.
    linkedFiles.add(posix.relative("docs", file));
    link.attrSet("href", `${path}.txt`);
  }
  return true;
}

/** Adapt pages that are written for GitHub. */
function adaptPages(md) {
  md.core.ruler.push("adapt-pages", ({ tokens, env }) => {
    for (const block of tokens) {
      // Only fenced code gets the theme's frame and its button to copy.
      if (block.type === "code_block") block.type = "fence";
      block.children?.forEach((token, position, line) => {
        // Vue would evaluate {{ }}.
        if (token.type === "code_inline") token.attrSet("v-pre", "");
        if (token.type === "link_open" && !redirect(token, env.relativePath)) {
          token.type = line.slice(position).find(({ type }) => type === "link_close").type = "text";
        }
      });
    }
  });
}

export default defineConfig({
  title: "Raftberry",
  description: "The manual of Raftberry, a replicated time-series database for Raspberry Pis",
  base: `${SITE_PATH}/`,
  srcDir: "docs",
  cacheDir: "build/site-cache",
  rewrites: { "README.md": "index.md" },
  head: [
    [
      "link",
      { rel: "icon", href: `data:image/svg+xml;base64,${readFileSync("appliance/web/static/icon.svg", "base64")}` },
    ],
  ],
  markdown: {
    // These are GitHub's anchors, so that a link works in both places.
    anchor: {
      slugify: (heading) =>
        heading
          .toLowerCase()
          .replace(/[^\p{L}\p{N}_ -]/gu, "")
          .replaceAll(" ", "-"),
    },
    attrs: { disable: true },
    // A bare address on these pages is an example.
    linkify: false,
    languageAlias: { caddyfile: "nginx" },
    config: adaptPages,
  },
  themeConfig: {
    sidebar: sidebar(),
    search: { provider: "local", options: { miniSearch: { ...ranking, _splitIntoSections: splitIntoSections } } },
  },
  transformPageData({ filePath, frontmatter }) {
    // A page without sections needs no outline, and its tables get that column.
    frontmatter.aside = /^## /m.test(read(filePath));
  },
  buildEnd({ outDir }) {
    for (const file of linkedFiles) {
      mkdirSync(posix.dirname(`${outDir}/${file}`), { recursive: true });
      copyFileSync(`docs/${file}`, `${outDir}/${file}.txt`);
    }
  },
});
