import com.ibm.icu.text.Normalizer2;
import com.ibm.icu.text.Transliterator;
import java.io.*;
import java.util.*;
import java.util.function.UnaryOperator;
import org.apache.lucene.analysis.TokenStream;
import org.apache.lucene.analysis.ar.ArabicNormalizationFilter;
import org.apache.lucene.analysis.cjk.CJKWidthFilter;
import org.apache.lucene.analysis.core.DecimalDigitFilter;
import org.apache.lucene.analysis.core.KeywordTokenizer;
import org.apache.lucene.analysis.el.GreekLowerCaseFilter;
import org.apache.lucene.analysis.fa.PersianNormalizationFilter;
import org.apache.lucene.analysis.miscellaneous.ASCIIFoldingFilter;
import org.apache.lucene.analysis.tokenattributes.CharTermAttribute;

/** Prints the name of a folding, a code point, and the result, for each character that the folding changes. */
public class Peers {
    public static void main(String[] arguments) throws IOException {
        Map<String, UnaryOperator<String>> peers = new TreeMap<>();
        peers.put("NFKC_Casefold", Normalizer2.getNFKCCasefoldInstance()::normalize);
        peers.put("Latin-ASCII", Transliterator.getInstance("Latin-ASCII")::transliterate);
        peers.put("ASCIIFoldingFilter", lucene(ASCIIFoldingFilter::new));
        peers.put("ArabicNormalizationFilter", lucene(ArabicNormalizationFilter::new));
        peers.put("PersianNormalizationFilter", lucene(PersianNormalizationFilter::new));
        peers.put("GreekLowerCaseFilter", lucene(GreekLowerCaseFilter::new));
        peers.put("CJKWidthFilter", lucene(CJKWidthFilter::new));
        peers.put("DecimalDigitFilter", lucene(DecimalDigitFilter::new));

        try (Writer out = new BufferedWriter(new OutputStreamWriter(System.out, "UTF-8"))) {
            for (var peer : peers.entrySet()) {
                for (int code = 0x20; code <= Character.MAX_CODE_POINT; code++) {
                    String text = Character.toString(code);
                    String folded = peer.getValue().apply(text);
                    if (!folded.equals(text)) {
                        out.write(peer.getKey() + "\t" + code + "\t" + folded + "\n");
                    }
                }
            }
        }
    }

    static UnaryOperator<String> lucene(UnaryOperator<TokenStream> filter) {
        KeywordTokenizer tokenizer = new KeywordTokenizer();
        TokenStream stream = filter.apply(tokenizer);
        return text -> {
            tokenizer.setReader(new StringReader(text));
            try (stream) {
                stream.reset();
                stream.incrementToken();
                return stream.getAttribute(CharTermAttribute.class).toString();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        };
    }
}
