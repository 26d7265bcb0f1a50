import DefaultTheme from "vitepress/theme-without-fonts";
import { ranking } from "./ranking.mjs";
import "./style.css";

export default {
  extends: DefaultTheme,
  enhanceApp({ siteData }) {
    // VitePress passes the configuration's functions to the browser as text, without what they import.
    siteData.value.themeConfig.search.options.miniSearch = ranking;
  },
};
