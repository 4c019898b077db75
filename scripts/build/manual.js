// Reorders the results of the book's search, so that the page of a task comes before sections that mention the task.
// elasticlunr ranks a short heading such as "At a gateway" above a page's title. It also drops words such as "no", and
// takes the error MOVED for the verb "move".
'use strict';

(function rankResults() {
    const TITLE_BOOST = 1.6;
    const PHRASE_BOOST = 2;
    const INTERNALS_WEIGHT = 0.6;

    const pageOf = ref => window.search.doc_urls[ref]?.split('#')[0];
    const isTopOfPage = ref => pageOf(ref) !== pageOf(ref - 1);
    const words = text => ` ${text.replace(/[^\p{L}\p{N}]+/gu, ' ').trim()} `;

    // A query in capitals is a command or an error, and matches only capitals. Any other single word is left to the
    // stemmer, so that "backup" finds "backups" just as well.
    function hasPhrase(heading, query) {
        if (query === query.toUpperCase()) {
            return words(heading).includes(words(query));
        }
        return query.trim().includes(' ') && words(heading.toLowerCase()).includes(words(query.toLowerCase()));
    }

    const search = elasticlunr.Index.prototype.search;
    elasticlunr.Index.prototype.search = function (query, options) {
        const stems = text => this.pipeline.run(elasticlunr.tokenizer(text));
        const wanted = stems(query);
        const results = search.call(this, query, options);
        for (const result of results) {
            const heading = this.documentStore.getDoc(result.ref).title;
            if (isTopOfPage(result.ref) && stems(heading).some(stem => wanted.includes(stem))) {
                result.score *= TITLE_BOOST;
            }
            if (hasPhrase(heading, query)) {
                result.score *= PHRASE_BOOST;
            }
            if (pageOf(result.ref).startsWith('internals/')) {
                result.score *= INTERNALS_WEIGHT;
            }
        }
        return results.sort((first, second) => second.score - first.score);
    };
})();
