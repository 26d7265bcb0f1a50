// Divides a page into the entries of the search index.

// A word in these places counts as often as this. MiniSearch could weigh them as separate fields, but would then
// take a word for rare if few titles have it, such as "node".
const WEIGHTS = { title: 10, firstParagraph: 5, heading: 3 };

const SECTION = /<h(\d) id="([^"]*)"[^>]*>(.*?) <a class="header-anchor".*?<\/h\1>(.*?)(?=<h\d id=|$)/gs;

const textOf = (html) => html.replace(/<span class="lang">\w*|<[^>]*>/g, "");
const weighted = (text, weight) => `${text}\n`.repeat(weight);

/** Return an entry for each section. The first stands for the whole page, since a question's words may be far apart. */
export function splitIntoSections(_file, html) {
  const path = [];
  const sections = [...html.matchAll(SECTION)].map(([, level, anchor, heading, body]) => {
    path.splice(level - 1, Infinity, textOf(heading));
    const weight = level === "1" ? WEIGHTS.title : WEIGHTS.heading;
    return { anchor, titles: [...path], text: weighted(path.at(-1), weight) + textOf(body) };
  });
  const [page, ...others] = sections;
  page.text += weighted(textOf(html.match(/<p>.*?<\/p>/s)?.[0] ?? ""), WEIGHTS.firstParagraph);
  for (const section of others) {
    page.text += section.text;
    section.text += section.titles.join("\n");
  }
  return sections;
}
